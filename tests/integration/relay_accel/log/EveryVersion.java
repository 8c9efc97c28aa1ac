import java.io.DataInputStream;
import java.lang.reflect.Method;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.errors.UnsupportedVersionException;
import org.apache.kafka.common.message.ApiVersionsResponseData;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.*;
import org.apache.kafka.common.requests.*;

/**
 * Sends every version of every request that a server lists, and decodes the responses, all with Kafka's own codecs.
 * Prints name, version, the request in hex, and the response. Arguments: the port, and the id of the topic "t".
 */
public class EveryVersion {
    static int port;
    static Uuid topicId;

    public static void main(String[] arguments) throws Exception {
        port = Integer.parseInt(arguments[0]);
        UUID id = UUID.fromString(arguments[1]);
        topicId = new Uuid(id.getMostSignificantBits(), id.getLeastSignificantBits());
        var served = (ApiVersionsResponseData) new EveryVersion(ApiKeys.API_VERSIONS, (short) 0).call();
        for (var api : served.apiKeys()) {
            for (short version = api.minVersion(); version <= api.maxVersion(); version++) {
                new EveryVersion(ApiKeys.forId(api.apiKey()), version).call();
            }
        }
    }

    final ApiKeys api;
    final short version;

    EveryVersion(ApiKeys api, short version) {
        this.api = api;
        this.version = version;
    }

    ApiMessage call() throws Exception {
        var header = new RequestHeader(api, version, "java", 7);
        var request = RequestUtils.serialize(header.data(), header.headerVersion(), fill(api.messageType.newRequest()), version).array();
        try (var socket = new Socket("127.0.0.1", port)) {
            socket.getOutputStream().write(ByteBuffer.allocate(4 + request.length).putInt(request.length).put(request).array());
            var input = new DataInputStream(socket.getInputStream());
            var bytes = ByteBuffer.wrap(input.readNBytes(input.readInt()));
            int correlationId = ResponseHeader.parse(bytes, api.responseHeaderVersion(version)).correlationId();
            var response = api.messageType.newResponse();
            response.read(new ByteBufferAccessor(bytes), version);
            if (correlationId != 7 || bytes.hasRemaining()) throw new IllegalStateException("bytes left after " + response);
            System.out.println(api + "\t" + version + "\t" + HexFormat.of().formatHex(request) + "\t" + response);
            return response;
        } catch (Exception error) {
            throw new AssertionError(api + " version " + version, error);
        }
    }

    /** Gives a value to each field that the version has, and one element to each array. */
    <T extends Message> T fill(T message) throws Exception {
        for (Method setter : message.getClass().getMethods()) {
            if (!setter.getName().startsWith("set") || setter.getReturnType() == void.class) continue;
            String name = Character.toLowerCase(setter.getName().charAt(3)) + setter.getName().substring(4);
            Object before = message.getClass().getMethod(name).invoke(message);
            setter.invoke(message, value(message.getClass().getSimpleName(), name, setter.getGenericParameterTypes()[0], before));
            try {
                MessageUtil.toByteBuffer(message, version);
            } catch (UnsupportedVersionException absent) {
                setter.invoke(message, before);
            }
        }
        return message;
    }

    @SuppressWarnings("unchecked")
    Object value(String owner, String name, Type type, Object before) throws Exception {
        if (type instanceof ParameterizedType list) return List.of(value(owner, name, list.getActualTypeArguments()[0], 0));
        Class<?> kind = (Class<?>) type;
        if (Message.class.isAssignableFrom(kind)) return fill((Message) kind.getConstructor().newInstance());
        if (Collection.class.isAssignableFrom(kind)) {
            var all = (Collection<Object>) kind.getConstructor().newInstance();
            all.addAll((List<?>) value(owner, name, kind.getGenericSuperclass(), null));
            return all;
        }
        boolean createsOrDeletes = api == ApiKeys.CREATE_TOPICS || api == ApiKeys.DELETE_TOPICS;
        return switch (name) {
            case "records" -> MemoryRecords.withRecords(
                    Compression.of(CompressionType.forId(version % 5)).build(), new SimpleRecord(5, "java".getBytes()));
            case "acks", "replicationFactor" -> (short) -1;
            case "numPartitions" -> -1;
            case "count" -> version + 2;
            case "sessionTimeoutMs", "partitionMaxBytes" -> 60_000;
            case "committedOffset" -> 3L;
            case "resourceType" -> (byte) 2;
            case "transactionalId", "memberId", "groupInstanceId" -> before;
            case "topicId" -> createsOrDeletes ? before : topicId;
            case "value" -> "-1";
            case "configurationKeys" -> "retention.ms";
            case "statesFilter" -> "Empty";
            case "typesFilter" -> "classic";
            case "groupId" -> api == ApiKeys.JOIN_GROUP ? "join" + version : "t";
            default -> kind != String.class ? before
                    : owner.endsWith("Config") ? "retention.ms" : createsOrDeletes ? "new" + version : "t";
        };
    }
}
