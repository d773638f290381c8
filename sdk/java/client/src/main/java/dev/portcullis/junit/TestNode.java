package dev.portcullis.junit;

import dev.portcullis.ClientBuilder;
import dev.portcullis.Portcullis;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/**
 * The node that the tests of a JVM share.
 *
 * <p>If {@code PORTCULLIS_TEST_ENDPOINT} is set, it is that running node, with {@code PORTCULLIS_CA_FILE} and
 * {@code PORTCULLIS_API_KEY} if they are set. Otherwise it is a {@code portcullis dev} from {@code PORTCULLIS_BIN} or
 * the path, which starts on first use and stops with the JVM.
 */
public final class TestNode {
  /** Replaces the usual limits of a call, which a busy test machine can exceed. */
  private static final Duration CALL_TIMEOUT = Duration.ofSeconds(30);

  private static TestNode shared;

  private final List<String> endpoints;
  private final Optional<Path> caFile;
  private final Optional<String> apiKey;

  private TestNode(String endpoints, Optional<Path> caFile, Optional<String> apiKey) {
    this.endpoints = List.of(endpoints.split(",", -1));
    this.caFile = caFile;
    this.apiKey = apiKey;
  }

  /** Returns the shared node, or throws {@link IllegalStateException} if it cannot start. */
  public static synchronized TestNode shared() {
    if (shared == null) {
      shared = of(System.getenv());
    }
    return shared;
  }

  /** Returns the node's {@code host:port}, or several if the variable lists them with commas. */
  public List<String> endpoints() {
    return endpoints;
  }

  /** Returns the file with the authorities of a running node that uses TLS. */
  public Optional<Path> caFile() {
    return caFile;
  }

  /** Returns the API key for a running node that needs one. */
  public Optional<String> apiKey() {
    return apiKey;
  }

  /** Returns a builder with this node's address and credential, and generous timeouts. */
  public ClientBuilder clientBuilder() {
    ClientBuilder builder = Portcullis.builder(endpoints).timeout(CALL_TIMEOUT).maxDecisionAge(CALL_TIMEOUT);
    caFile.ifPresent(builder::caFile);
    apiKey.ifPresent(builder::apiKey);
    return builder;
  }

  /** Creates an empty tenant, for a scope other than one test, such as a Spring context. Close it to delete it. */
  public TestTenant newTenant() {
    return new TestTenant(clientBuilder());
  }

  static TestNode of(Map<String, String> environment) {
    Function<String, Optional<String>> variable =
        name -> Optional.ofNullable(environment.get(name)).filter(value -> !value.isEmpty());
    Optional<String> running = variable.apply("PORTCULLIS_TEST_ENDPOINT");
    if (running.isPresent()) {
      Optional<String> apiKey =
          variable.apply("PORTCULLIS_API_KEY").or(() -> variable.apply("PORTCULLIS_API_KEY_FILE").map(TestNode::read));
      return new TestNode(running.get(), variable.apply("PORTCULLIS_CA_FILE").map(Path::of), apiKey);
    }
    String binary = variable.apply("PORTCULLIS_BIN").orElse("portcullis");
    return new TestNode(DevProcess.start(binary), Optional.empty(), Optional.empty());
  }

  private static String read(String file) {
    try {
      return Files.readString(Path.of(file)).strip();
    } catch (IOException e) {
      throw new UncheckedIOException("cannot read PORTCULLIS_API_KEY_FILE", e);
    }
  }
}
