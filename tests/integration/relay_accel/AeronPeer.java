import io.aeron.*;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.function.BooleanSupplier;
import org.agrona.CloseHelper;
import org.agrona.concurrent.SleepingMillisIdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;

/** A media driver and its client. Reads one command a line and answers each; messages are hex lines in files. */
public final class AeronPeer {
    static final HexFormat HEX = HexFormat.of();
    static Publication publication;
    static Subscription subscription;

    public static void main(String[] arguments) throws Exception {
        var context = new MediaDriver.Context().aeronDirectoryName(arguments[0]).threadingMode(ThreadingMode.SHARED)
            .sharedIdleStrategy(new SleepingMillisIdleStrategy(1)).dirDeleteOnStart(true);
        try (var driver = MediaDriver.launch(context);
             var aeron = Aeron.connect(new Aeron.Context().aeronDirectoryName(arguments[0]))) {
            for (var input = new Scanner(System.in); input.hasNext(); System.out.println("ok")) {
                switch (input.next()) {
                    case "publish" -> publication = aeron.addExclusivePublication(input.next(), 1001);
                    case "subscribe" -> subscription = aeron.addSubscription(input.next(), 1001);
                    case "joined" -> {
                        int session = input.nextInt();
                        until(() -> subscription.imageBySessionId(session) != null);
                    }
                    case "send" -> send(Path.of(input.nextLine().trim()));
                    case "receive" -> receive(input.nextInt(), Path.of(input.nextLine().trim()));
                    case "close" -> CloseHelper.closeAll(publication, subscription);
                    case "check" -> aeron.countersReader().forEach((long value, int id, String label) -> {
                        if (value > 0 && label.matches("(?i)(errors|invalid packets).*")) {
                            throw new IllegalStateException(label + ": " + value);
                        }
                    });
                    default -> throw new IllegalArgumentException("unknown command");
                }
            }
        }
    }

    static void send(Path file) throws Exception {
        for (var line : Files.readAllLines(file)) {
            var message = new UnsafeBuffer(HEX.parseHex(line));
            until(() -> publication.offer(message) > 0);
        }
    }

    static void receive(int count, Path file) throws Exception {
        var lines = new ArrayList<String>();
        var assembler = new FragmentAssembler((buffer, offset, length, header) -> {
            var bytes = new byte[length];
            buffer.getBytes(offset, bytes);
            lines.add(HEX.formatHex(bytes));
        });
        until(() -> subscription.poll(assembler, 1000) >= 0 && lines.size() >= count);
        Files.write(file, lines);
    }

    static void until(BooleanSupplier isDone) throws InterruptedException {
        for (int waited = 0; !isDone.getAsBoolean(); waited++) {
            if (waited > 120_000) throw new IllegalStateException("timed out");
            Thread.sleep(1);
        }
    }
}
