import io.aeron.*;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.FragmentHandler;
import java.nio.ByteBuffer;
import java.util.Arrays;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.UnsafeBuffer;

/** Aeron's side of the benchmark "udp", with the arguments of udp_rate.rs. The driver runs in the calling thread. */
public final class AeronUdp {
    static final UnsafeBuffer MESSAGE = new UnsafeBuffer(ByteBuffer.allocateDirect(64));
    static final FragmentHandler IGNORE = (buffer, offset, length, header) -> { };
    static final long WARM_UP_NS = 4_000_000_000L;
    static AgentInvoker driver;
    static AgentInvoker client;
    static int turns;
    static Publication output;
    static Subscription input;

    public static void main(String[] words) {
        var watcher = new Thread(() -> System.exit(new java.util.Scanner(System.in).hasNext() ? 1 : 0));
        watcher.setDaemon(true);
        watcher.start();
        int window = Integer.parseInt(words[3]);
        long time = (long) (Double.parseDouble(words[4]) * 1e9);
        var folder = words[5] + "/" + words[0];
        driver = MediaDriver.launch(new MediaDriver.Context().aeronDirectoryName(folder)
            .threadingMode(ThreadingMode.INVOKER).mtuLength(1472).initialWindowLength(window)
            .socketRcvbufLength(window).socketSndbufLength(window).termBufferSparseFile(false)).sharedAgentInvoker();
        var aeron = Aeron.connect(new Aeron.Context().aeronDirectoryName(folder).driverAgentInvoker(driver)
            .useConductorAgentInvoker(true));
        client = aeron.conductorAgentInvoker();
        input = aeron.addSubscription("aeron:udp?endpoint=" + words[1], 1001);
        output = aeron.addExclusivePublication("aeron:udp?endpoint=" + words[2], 1001);
        while (!output.isConnected()) turn();
        while (words[0].equals("send")) {
            for (int n = 0; n < 1320 && output.offer(MESSAGE) > 0; n++) { }
            turn();
        }
        while (words[0].equals("echo")) {
            receive();
            send();
        }
        boolean counts = words[0].equals("count");
        double figure = 0;
        for (long length : new long[] {WARM_UP_NS, time, time}) figure = counts ? count(length) : ping(length);
        System.out.println(figure);
        System.exit(0);
    }

    static void turn() {
        driver.invoke();
        if (++turns % 1024 == 0) client.invoke();
    }

    static void send() {
        while (output.offer(MESSAGE) < 0) turn();
    }

    static int receive() {
        int count;
        while ((count = input.poll(IGNORE, 4096)) == 0) turn();
        return count;
    }

    static double count(long time) {
        long count = 0;
        for (long end = System.nanoTime() + time; System.nanoTime() < end; ) count += receive();
        return count * 1e9 / time;
    }

    static double ping(long time) {
        var trips = new long[2_000_000];
        int count = 0;
        for (long end = System.nanoTime() + time, start; (start = System.nanoTime()) < end && count < trips.length; ) {
            send();
            receive();
            trips[count++] = System.nanoTime() - start;
        }
        Arrays.sort(trips, 0, count);
        return trips[count / 2];
    }
}
