package dev.portcullis;

import io.grpc.ChannelCredentials;
import io.grpc.ClientInterceptor;
import io.grpc.InsecureChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;

/** Configures a {@link Portcullis} client. A wrong setting gives an {@link IllegalArgumentException}. */
public final class ClientBuilder {
  private static final Duration TIMEOUT_DEFAULT = Duration.ofSeconds(5);
  private static final Duration MAX_DECISION_AGE_DEFAULT = Duration.ofSeconds(5);
  /** A wide-area cluster recovers from one failure within 14.5 s, and an attempt may still go to the failed node. */
  private static final Duration REMOVAL_TIMEOUT_DEFAULT = Duration.ofSeconds(20);

  private final List<Endpoint> endpoints;
  private final List<ClientInterceptor> interceptors = new ArrayList<>();
  private String tenant = "";
  private Duration timeout = TIMEOUT_DEFAULT;
  private Duration removalTimeout;
  private Duration maxDecisionAge = MAX_DECISION_AGE_DEFAULT;
  private Path caFile;
  private Path certificateFile;
  private Path keyFile;
  private TlsChannelCredentials tls;
  private String serverName;
  private String apiKey;
  private Supplier<String> token;

  ClientBuilder(List<String> endpoints) {
    Require.that(!endpoints.isEmpty(), "there is no endpoint: give at least one `host:port`");
    this.endpoints = endpoints.stream().map(Endpoint::parse).toList();
  }

  /** Sets the tenant of calls that name none. Without it, that is the API key's default tenant, or {@code default}. */
  public ClientBuilder tenant(String tenant) {
    this.tenant = Require.text("tenant", tenant);
    return this;
  }

  /** Limits a call, including its retries. The default is 5 s. The deadline of a gRPC context can shorten it. */
  public ClientBuilder timeout(Duration timeout) {
    this.timeout = limit("timeout", timeout);
    return this;
  }

  /**
   * Replaces the timeout for a revocation, a deletion or another removal, once that has reached a node. It cannot be
   * shorter. The default is 20 s if the timeout is 5 s, and otherwise the timeout.
   */
  public ClientBuilder removalTimeout(Duration timeout) {
    removalTimeout = limit("removal timeout", timeout);
    return this;
  }

  /** Limits the time from sending a check to returning it, including time spent suspended. The default is 5 s. */
  public ClientBuilder maxDecisionAge(Duration age) {
    maxDecisionAge = Require.positive("maximum decision age", age);
    return this;
  }

  /** Enables TLS, and names the PEM file with the authorities of the nodes' certificates. */
  public ClientBuilder caFile(Path file) {
    caFile = Objects.requireNonNull(file);
    return this;
  }

  /** Names the PEM files of a client certificate and of its unencrypted PKCS #8 key. It requires {@link #caFile}. */
  public ClientBuilder clientCertificate(Path certificateFile, Path keyFile) {
    this.certificateFile = Objects.requireNonNull(certificateFile);
    this.keyFile = Objects.requireNonNull(keyFile);
    return this;
  }

  /** Enables TLS with {@link TlsChannelCredentials} of your own, such as from a key store. It excludes the files. */
  public ClientBuilder tls(ChannelCredentials credentials) {
    Require.that(credentials instanceof TlsChannelCredentials, "the credentials are not TlsChannelCredentials");
    tls = (TlsChannelCredentials) credentials;
    return this;
  }

  /** Verifies this name in the nodes' certificates, instead of each endpoint's host. */
  public ClientBuilder serverName(String name) {
    serverName = Require.text("server name", name);
    return this;
  }

  /** Sends this key with every call. It requires TLS. */
  public ClientBuilder apiKey(String key) {
    apiKey = Require.headerValue("API key", key);
    return this;
  }

  /**
   * Sends the API key or JWT that a callback returns. That runs for every call, on the calling thread, so it should
   * cache. It requires TLS, and excludes {@link #apiKey}.
   */
  public ClientBuilder token(Supplier<String> callback) {
    token = Objects.requireNonNull(callback);
    return this;
  }

  /** Adds an interceptor, such as for tracing. It sees each call once, and its headers go with every attempt. */
  public ClientBuilder interceptor(ClientInterceptor interceptor) {
    interceptors.add(Objects.requireNonNull(interceptor));
    return this;
  }

  /** Resolves the endpoints and returns the client, which connects in the background. No node needs to be up. */
  public Portcullis build() {
    boolean isSecure = caFile != null || tls != null;
    Require.that(apiKey == null || token == null, "set only one of apiKey and token");
    Require.that(isSecure || apiKey == null && token == null, "a credential is sent over TLS only: set caFile");
    Require.that(isSecure || serverName == null, "a server name needs TLS: set caFile");
    Require.that(caFile != null || certificateFile == null, "a client certificate needs TLS: set caFile");
    Require.that(caFile == null || tls == null, "set only one of caFile and tls");
    Duration removal =
        Objects.requireNonNullElse(removalTimeout, timeout.equals(TIMEOUT_DEFAULT) ? REMOVAL_TIMEOUT_DEFAULT : timeout);
    Require.that(removal.compareTo(timeout) >= 0, "the removal timeout is shorter than the timeout");
    String key = apiKey;
    Settings settings = new Settings(
        tenant, null, key == null ? token : () -> key, isSecure, new Settings.Limits(timeout, removal, maxDecisionAge));
    return new Portcullis(new Pool(endpoints, new Dialer(credentials(), serverName)), settings, interceptors);
  }

  private ChannelCredentials credentials() {
    if (caFile == null) {
      return tls == null ? InsecureChannelCredentials.create() : tls;
    }
    try {
      TlsChannelCredentials.Builder files = TlsChannelCredentials.newBuilder().trustManager(caFile.toFile());
      if (certificateFile != null) {
        files.keyManager(certificateFile.toFile(), keyFile.toFile());
      }
      return files.build();
    } catch (IOException e) {
      throw new IllegalArgumentException("cannot read a file for TLS: " + e.getMessage(), e);
    }
  }

  /** Calls count time in nanoseconds, which a timeout that stands for "never" would overflow. */
  private static Duration limit(String name, Duration timeout) {
    Duration longest = Duration.ofDays(365);
    return Require.positive(name, timeout).compareTo(longest) > 0 ? longest : timeout;
  }
}
