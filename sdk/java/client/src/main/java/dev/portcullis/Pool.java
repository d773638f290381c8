package dev.portcullis;

import dev.portcullis.v1.CredentialsGrpc;
import dev.portcullis.v1.WhoAmIRequest;
import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import io.grpc.StatusRuntimeException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** The nodes of a cluster, and the state that all calls to them share. */
final class Pool {
  private static final System.Logger LOG = System.getLogger("dev.portcullis");
  /** A restarted node must be back in use before the next one stops. gRPC's own backoff grows to two minutes. */
  private static final long RECONNECT_EVERY_MS = 500;
  private static final long RESOLVE_EVERY_MS = 5_000;
  /** This many decisions earn one hedge, so that hedges cannot double the load on a slow cluster. */
  private static final int HEDGE_COST = 10;
  private static final int HEDGE_BURST = 100;

  final List<Endpoint> endpoints;
  final ExecutorService executor = Executors.newCachedThreadPool(Pool::daemon);

  private final Dialer dialer;
  private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, Pool::daemon);
  /** A slow name server must not delay the timers of calls. */
  private final ScheduledExecutorService maintenance = Executors.newScheduledThreadPool(2, Pool::daemon);
  /** The channels of watches and of former nodes, which must also end with the client. */
  private final Set<ManagedChannel> otherChannels = ConcurrentHashMap.newKeySet();
  private final Set<Endpoint> unresolved = ConcurrentHashMap.newKeySet();
  private final AtomicInteger turn = new AtomicInteger();
  private final AtomicInteger hedgeDebt = new AtomicInteger();
  private volatile List<Node> nodes = List.of();
  private volatile String cluster;
  private volatile boolean isClosed;

  Pool(List<Endpoint> endpoints, Dialer dialer) {
    this.endpoints = endpoints;
    this.dialer = dialer;
    timer.setRemoveOnCancelPolicy(true);
    resolve();
    maintenance.scheduleWithFixedDelay(this::resolve, RESOLVE_EVERY_MS, RESOLVE_EVERY_MS, TimeUnit.MILLISECONDS);
    maintenance.scheduleWithFixedDelay(this::reconnect, 0, RECONNECT_EVERY_MS, TimeUnit.MILLISECONDS);
  }

  int size() {
    return nodes.size();
  }

  /** Returns the nodes in the order for one call: round robin, with those last that failed recently. */
  List<Node> order() {
    List<Node> preferred = new ArrayList<>();
    List<Node> avoided = new ArrayList<>();
    nodes.forEach(node -> (node.isAvoided() ? avoided : preferred).add(node));
    Collections.rotate(preferred, -turn.getAndIncrement());
    preferred.addAll(avoided);
    return preferred;
  }

  /** Returns a new channel to a node, which the caller must shut down. */
  synchronized ManagedChannel dial(Node node) {
    ManagedChannel channel = dialer.dial(node.endpoint, node.address);
    otherChannels.add(channel);
    return isClosed ? channel.shutdownNow() : channel;
  }

  /** Runs a task after a delay, or at once if the client is closed, so that no call waits forever. */
  Future<?> schedule(Runnable task, long delayNanos) {
    try {
      return timer.schedule(task, delayNanos, TimeUnit.NANOSECONDS);
    } catch (RejectedExecutionException e) {
      task.run();
      return CompletableFuture.completedFuture(null);
    }
  }

  void earnHedge() {
    hedgeDebt.updateAndGet(debt -> Math.max(debt - 1, 0));
  }

  boolean spendHedge() {
    int most = HEDGE_COST * (HEDGE_BURST - 1);
    return hedgeDebt.getAndUpdate(debt -> debt <= most ? debt + HEDGE_COST : debt) <= most;
  }

  /** Returns the identity that calls carry, so that a node of another cluster refuses them. */
  String expectedCluster() {
    return Objects.requireNonNullElse(cluster, "any");
  }

  /** Adopts the first identity, and a new one only when all nodes report it, as after the cluster was recreated. */
  void observe(Node node, String id) {
    if (id != null && !id.equals(node.cluster)) {
      synchronized (this) {
        node.cluster = id;
        if (cluster == null || nodes.stream().allMatch(each -> id.equals(each.cluster))) {
          cluster = id;
        }
      }
    }
  }

  boolean isClosed() {
    return isClosed;
  }

  /** The executor stays, to deliver the errors of running calls. Its threads end when they are idle. */
  synchronized void close() {
    isClosed = true;
    maintenance.shutdownNow();
    timer.shutdown();
    nodes.forEach(node -> node.channel.shutdownNow());
    otherChannels.forEach(ManagedChannel::shutdownNow);
  }

  /** The JVM caches names, by default for 30 s. */
  private void resolve() {
    Map<String, Endpoint> wanted = new LinkedHashMap<>();
    for (Endpoint endpoint : endpoints) {
      addressesOf(endpoint).forEach(address -> wanted.putIfAbsent(address, endpoint));
    }
    replaceNodes(wanted);
  }

  private List<String> addressesOf(Endpoint endpoint) {
    try {
      List<InetAddress> addresses = List.of(InetAddress.getAllByName(endpoint.host()));
      unresolved.remove(endpoint);
      return endpoint.nodesAmong(addresses);
    } catch (UnknownHostException e) {
      unresolved.add(endpoint);
      // Known nodes outlast a failure of DNS. Without any, the name's own channel reports the failure.
      List<String> known = nodes.stream().filter(node -> node.endpoint.equals(endpoint)).map(n -> n.address).toList();
      return known.isEmpty() ? List.of(endpoint.toString()) : known;
    }
  }

  private synchronized void replaceNodes(Map<String, Endpoint> wanted) {
    if (isClosed) {
      return;
    }
    Map<String, Node> former = new HashMap<>();
    nodes.forEach(node -> former.put(node.address, node));
    List<Node> current = new ArrayList<>();
    wanted.forEach((address, endpoint) -> {
      Node known = former.remove(address);
      current.add(known != null ? known : new Node(endpoint, address, dialer.dial(endpoint, address)));
    });
    nodes = List.copyOf(current);
    former.values().forEach(node -> otherChannels.add(node.channel.shutdown()));
  }

  private void reconnect() {
    otherChannels.removeIf(ManagedChannel::isTerminated);
    boolean isAnyReady = nodes.stream().anyMatch(node -> node.channel.getState(false) == ConnectivityState.READY);
    for (Node node : nodes) {
      ConnectivityState state = node.channel.getState(true);
      if (state == ConnectivityState.TRANSIENT_FAILURE) {
        if (isAnyReady && !node.isReported) {
          report(node);
        }
        // gRPC logs each failed lookup of a name, so such a channel keeps its growing backoff.
        if (!unresolved.contains(node.endpoint) || !node.address.equals(node.endpoint.toString())) {
          node.channel.resetConnectBackoff();
        }
      } else if (state == ConnectivityState.READY && node.isReported) {
        node.isReported = false;
        LOG.log(System.Logger.Level.INFO, "the Portcullis node at {0} can be reached again", node.address);
      }
    }
  }

  /** A channel gives the cause of its failure only to a call, which it fails without sending. */
  private static void report(Node node) {
    try {
      CredentialsGrpc.newBlockingStub(node.channel).withDeadlineAfter(RECONNECT_EVERY_MS, TimeUnit.MILLISECONDS)
          .whoAmI(WhoAmIRequest.getDefaultInstance());
    } catch (StatusRuntimeException e) {
      if (node.channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
        node.isReported = true;
        LOG.log(System.Logger.Level.WARNING,
            "the Portcullis node at {0} cannot be reached, so calls use the others: {1}",
            node.address, PortcullisException.from(e).getMessage());
      }
    }
  }

  private static Thread daemon(Runnable task) {
    Thread thread = new Thread(task, "portcullis-client");
    thread.setDaemon(true);
    return thread;
  }
}
