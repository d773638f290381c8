package dev.portcullis.junit;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** Runs {@code portcullis dev} with one node until the JVM exits. */
final class DevProcess {
  private static final Duration START_TIMEOUT = Duration.ofMinutes(2);
  private static final long STOP_TIMEOUT_S = 20;
  private static final long POLL_EVERY_MS = 20;

  private DevProcess() {}

  /** Returns the node's endpoint once it is ready. */
  static String start(String binary) {
    try {
      // The data is not in this folder: `dev` has its own, which it removes when it stops.
      Path folder = Files.createTempDirectory("portcullis-test-");
      Path ready = folder.resolve("ready");
      Path log = folder.resolve("log");
      // Files are deleted in the reverse order.
      Stream.of(folder, ready, log).forEach(path -> path.toFile().deleteOnExit());
      ProcessBuilder command =
          new ProcessBuilder(binary, "dev", "--nodes", "1", "--base-port", "0", "--ready-file", ready.toString());
      // The node would take the developer's settings for another cluster as its own.
      command.environment().keySet().removeIf(name -> name.startsWith("PORTCULLIS_"));
      Process dev = command.redirectErrorStream(true).redirectOutput(log.toFile()).start();
      Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(dev)));
      return awaitReady(dev, ready, log);
    } catch (IOException e) {
      throw new IllegalStateException("cannot run `" + binary + "`: put portcullis on the path, set PORTCULLIS_BIN, "
          + "or set PORTCULLIS_TEST_ENDPOINT to a running node", e);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new IllegalStateException("interrupted while `portcullis dev` was starting", e);
    }
  }

  private static String awaitReady(Process dev, Path ready, Path log) throws IOException, InterruptedException {
    long began = System.nanoTime();
    while (!Files.exists(ready)) {
      if (dev.waitFor(POLL_EVERY_MS, TimeUnit.MILLISECONDS) || System.nanoTime() - began > START_TIMEOUT.toNanos()) {
        stop(dev);
        throw new IllegalStateException("`portcullis dev` did not start:\n" + Files.readString(log));
      }
    }
    JsonObject cluster = JsonParser.parseString(Files.readString(ready)).getAsJsonObject();
    return cluster.getAsJsonArray("nodes").get(0).getAsJsonObject().get("client").getAsString();
  }

  private static void stop(Process dev) {
    // A killed `dev` would leave its node running.
    List<ProcessHandle> nodes = dev.descendants().toList();
    dev.destroy();
    dev.onExit().completeOnTimeout(dev, STOP_TIMEOUT_S, TimeUnit.SECONDS).join();
    nodes.forEach(ProcessHandle::destroyForcibly);
    dev.destroyForcibly();
  }
}
