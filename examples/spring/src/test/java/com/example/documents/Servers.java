package com.example.documents;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** Runs PostgreSQL, a secured cluster of three nodes and {@code portcullis sync}. */
final class Servers {
  private static final Duration WAIT_MAX = Duration.ofMinutes(2);
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final String BINARY = System.getenv().getOrDefault("PORTCULLIS_BIN", "portcullis");

  private final Path folder;
  private final Deque<Process> processes = new ArrayDeque<>();
  private final Map<String, String> variables = new HashMap<>();
  private Process dev;
  private JsonNode nodes;

  Servers(Path folder) {
    this.folder = folder;
  }

  /** Starts the cluster and the database, prepares them as the README does, and returns the application's settings. */
  Map<String, String> start() throws IOException, InterruptedException {
    Path data = folder.resolve("cluster");
    Path ready = folder.resolve("ready.json");
    dev = spawn(List.of(
        BINARY, "dev", "--secure", "--base-port=0", "--data-dir=" + data, "--ready-file=" + ready));
    final String database = startPostgres();
    until(dev, () -> Files.exists(ready));
    nodes = JSON.readTree(ready.toFile()).get("nodes");
    variables.put("PORTCULLIS_ENDPOINT", String.join(",", nodes.findValuesAsString("client")));
    variables.put("PORTCULLIS_CA_FILE", data.resolve("node-1/tls/ca.crt").toString());
    variables.put("PORTCULLIS_API_KEY_FILE", data.resolve("admin.key").toString());
    variables.put("PORTCULLIS_SYNC_DATABASE", "postgresql://postgres@" + database);

    cli("schema", "write", Path.of("schema.zed").toAbsolutePath().toString());
    cli("--tenant=system", "grant", "service:web", "reader", "tenant:default");
    Path migrations = Files.createDirectory(folder.resolve("migrations"));
    Files.copy(Path.of("src/main/resources/db/migration/V1__documents.sql"), migrations.resolve("V1__documents.sql"));
    Files.writeString(migrations.resolve("R__portcullis.sql"),
        cli("sync", "init", "--print", "--relation=document#owner", "--relation=document#viewer"));
    return Map.of(
        "portcullis.endpoint", variables.get("PORTCULLIS_ENDPOINT"),
        "portcullis.ca-file", variables.get("PORTCULLIS_CA_FILE"),
        "portcullis.api-key", cli("key", "create", "service:web").strip(),
        "spring.datasource.url", "jdbc:postgresql://" + database,
        "spring.datasource.username", "postgres",
        "spring.flyway.locations", "filesystem:" + migrations);
  }

  /** Starts sync, which needs the tables that Flyway creates. */
  void startSync() throws IOException {
    until(spawn(List.of(BINARY, "sync", "run")), () -> succeeds(List.of(BINARY, "sync", "status")));
  }

  void killLeader() throws IOException, InterruptedException {
    JsonNode leader = JSON.readTree(cli("cluster", "status", "-o", "json")).get("leader");
    for (JsonNode node : nodes) {
      if (node.get("id").asLong() == leader.asLong()) {
        ProcessHandle.of(node.get("pid").asLong()).orElseThrow().destroyForcibly();
        return;
      }
    }
    throw new AssertionError("no node is the leader " + leader);
  }

  void stopCluster() throws InterruptedException {
    dev.destroy();
    dev.waitFor();
  }

  void stop() throws InterruptedException {
    while (!processes.isEmpty()) {
      Process process = processes.pop();
      process.destroy();
      process.waitFor();
    }
  }

  /** Returns the database as {@code host:port/name}. */
  private String startPostgres() throws IOException, InterruptedException {
    Path programs = findInitdb().getParent();
    Path home = Files.createDirectory(folder.resolve("postgres"));
    List<String> user = List.of();
    // PostgreSQL refuses to run as root.
    if (System.getProperty("user.name").equals("root")) {
      Files.setPosixFilePermissions(folder, PosixFilePermissions.fromString("rwx--x--x"));
      Files.setOwner(home, home.getFileSystem().getUserPrincipalLookupService().lookupPrincipalByName("nobody"));
      user = List.of("setpriv", "--reuid=nobody");
    }
    output(concat(user, programs + "/initdb", "--no-sync", "--encoding=UTF8", "--no-locale", "--username=postgres",
        "--auth=trust", home.toString()));
    String port;
    try (var socket = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      port = String.valueOf(socket.getLocalPort());
    }
    Process server = spawn(concat(user, programs + "/postgres", "-D", home.toString(), "-F", "-h", "127.0.0.1",
        "-p", port, "-k", "", "--log-min-messages=fatal"));
    until(server, () -> succeeds(List.of(programs + "/pg_isready", "-h", "127.0.0.1", "-p", port, "-U", "postgres")));
    return "127.0.0.1:" + port + "/postgres";
  }

  private static Path findInitdb() throws IOException {
    File[] versions = new File("/usr/lib/postgresql").listFiles();
    Stream<String> debian = Stream.ofNullable(versions).flatMap(Arrays::stream).map(version -> version + "/bin");
    return Stream.concat(Stream.of(System.getenv("PATH").split(":")), debian.sorted(Comparator.reverseOrder()))
        .map(each -> Path.of(each, "initdb")).filter(Files::isExecutable).findFirst()
        .orElseThrow(() -> new AssertionError("install PostgreSQL's server, or put `initdb` on the PATH"))
        .toRealPath();
  }

  private String cli(String... words) throws IOException, InterruptedException {
    return output(concat(List.of(BINARY, "--timeout=" + WAIT_MAX.toSeconds() + "s"), words));
  }

  private String output(List<String> command) throws IOException, InterruptedException {
    Process process = builder(command).start();
    String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
    assertEquals(0, process.waitFor(), () -> command + ": " + log());
    return output;
  }

  private boolean succeeds(List<String> command) throws IOException, InterruptedException {
    return builder(command).redirectOutput(ProcessBuilder.Redirect.DISCARD).start().waitFor() == 0;
  }

  private Process spawn(List<String> command) throws IOException {
    processes.push(builder(command).redirectOutput(ProcessBuilder.Redirect.DISCARD).start());
    return processes.peek();
  }

  private ProcessBuilder builder(List<String> command) {
    var builder = new ProcessBuilder(command).directory(folder.toFile());
    // The developer's variables may describe real servers.
    builder.environment().keySet().removeIf(name -> name.startsWith("PORTCULLIS_") || name.startsWith("PG"));
    builder.environment().putAll(variables);
    return builder.redirectError(ProcessBuilder.Redirect.appendTo(folder.resolve("log").toFile()));
  }

  private void until(Process process, Callable<Boolean> condition) {
    await().atMost(WAIT_MAX).until(() -> !process.isAlive() || condition.call());
    if (!process.isAlive()) {
      throw new AssertionError("a server has exited: " + log());
    }
  }

  private String log() {
    try {
      return Files.readString(folder.resolve("log"));
    } catch (IOException error) {
      return error.toString();
    }
  }

  private static List<String> concat(List<String> first, String... more) {
    List<String> all = new ArrayList<>(first);
    all.addAll(List.of(more));
    return all;
  }
}
