package dev.portcullis;

import com.google.common.util.concurrent.MoreExecutors;
import com.google.protobuf.Message;
import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ClientStreamTracer;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/**
 * Runs a call with one request as a series of attempts on different nodes.
 *
 * <p>gRPC's retry and hedging policies cannot do this. They commit to a node at its response headers, so a response
 * that is then lost or late fails the call. They have no timeout for one attempt, and do not tell whether a failed
 * write was ever sent.
 *
 * <p>INVARIANT: after {@link #start}, state changes and the listener's callbacks happen only in {@code events}.
 */
final class FailoverCall<Q, R> extends ClientCall<Q, R> {
  /** Without a deadline, a node would allow a stream only 5 s. */
  private static final int STREAM_TIMEOUT_MINUTES = 5;
  /** With only two, both could wait for an election while the third node can answer. */
  private static final int RUNNING_MAX = 3;
  private static final long HEDGE_RETRY_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

  private final Pool pool;
  private final Settings settings;
  private final MethodDescriptor<Q, R> method;
  private final CallOptions options;
  private final Context context = Context.current();
  /** Ends the attempts from any thread. A blocking stub runs {@code events} only while its caller reads. */
  private final Context.CancellableContext attempts = context.withCancellation();
  private final Executor events;
  /** Has the earliest attempt first. */
  private final List<Attempt> running = new ArrayList<>();

  private Listener<R> listener;
  private Metadata headers;
  private Q request;
  private Policy policy;
  private Target<Q, R> target;
  private Schedule schedule;
  private Future<?> nextAttempt;
  /** The attempt whose stream has delivered a message, after which no other can replace it. */
  private Attempt committed;
  private long demand;
  private int reopenings;
  private volatile Node responder;
  private boolean mayBeApplied;
  private boolean isOver;

  FailoverCall(Pool pool, Settings settings, MethodDescriptor<Q, R> method, CallOptions options) {
    this.pool = pool;
    this.settings = settings;
    this.method = method;
    this.options = options;
    events = MoreExecutors.newSequentialExecutor(Objects.requireNonNullElse(options.getExecutor(), pool.executor));
  }

  @Override
  public void start(Listener<R> listener, Metadata headers) {
    this.listener = listener;
    this.headers = headers;
    try {
      settings.authenticate(headers, options);
    } catch (PortcullisException e) {
      post(() -> fail(e, new Metadata()));
    }
  }

  @Override
  public void request(int count) {
    post(() -> {
      demand += count;
      if (committed != null) {
        committed.call.request(count);
      }
    });
  }

  @Override
  @SuppressWarnings("unchecked") // A message's builder builds the same type.
  public void sendMessage(Q message) {
    post(() -> {
      policy = Policy.of(method, (Message) message);
      target = Target.of(method, (Message) message);
      request = (Q) policy.withKey(settings.withTenant(method, (Message) message));
    });
  }

  @Override
  public void halfClose() {
    post(() -> {
      if (policy == Policy.DECISION) {
        pool.earnHedge();
      }
      schedule = new Schedule(pool.order(), System.nanoTime(), timeoutNanos(settings.limits().timeout()));
      attempt();
    });
  }

  @Override
  public void cancel(String message, Throwable cause) {
    if (listener != null) {
      post(() -> fail(Errors.of(Status.CANCELLED.withCause(cause), "", "cancelled: " + message), new Metadata()));
    }
    attempts.cancel(cause);
  }

  /** Returns the node that gave the call's result or its final error, if one did. */
  Optional<Node> responder() {
    return Optional.ofNullable(responder);
  }

  private void post(Runnable event) {
    events.execute(context.wrap(() -> {
      try {
        if (!isOver) {
          event.run();
        }
      } catch (RuntimeException e) {
        if (isOver) {
          throw e;
        }
        fail(Errors.of(Status.CANCELLED.withCause(e), "", "the call failed in this process: " + e), new Metadata());
      }
    }));
  }

  /** A stub's deadline replaces the client's timeout for a unary call, and a context's deadline only shortens it. */
  private long timeoutNanos(Duration configured) {
    long nanos = configured.toNanos();
    if (options.getDeadline() != null) {
      long given = options.getDeadline().timeRemaining(TimeUnit.NANOSECONDS);
      nanos = policy.isStream() ? Math.min(nanos, given) : given;
    }
    Deadline inherited = context.getDeadline();
    return inherited == null ? nanos : Math.min(nanos, inherited.timeRemaining(TimeUnit.NANOSECONDS));
  }

  private void attempt() {
    boolean isHedge = !running.isEmpty();
    Optional<Node> node = schedule.choose(running.stream().map(each -> each.node).toList());
    if (isHedge && (running.size() >= RUNNING_MAX || node.isEmpty() || schedule.isTooLate(System.nanoTime()))) {
      return;
    }
    // Calls that are stuck earn no hedges, so after a failure the budget must not keep them on one node.
    if (isHedge && !schedule.hasFailures() && !pool.spendHedge()) {
      if (!pool.isClosed()) {
        attemptAfter(HEDGE_RETRY_NANOS);
      }
      return;
    }
    Attempt attempt = new Attempt(node.orElseThrow());
    running.add(attempt);
    attempt.send();
    if (policy == Policy.DECISION && pool.size() > 1) {
      attemptAfter(attempt.node.hedgeDelayNanos());
    }
  }

  private void attemptAfter(long delayNanos) {
    if (nextAttempt != null) {
      nextAttempt.cancel(false);
    }
    nextAttempt = pool.schedule(() -> post(this::attempt), delayNanos);
  }

  private void succeeded(Attempt attempt, Metadata trailers) {
    responder = attempt.node;
    attempt.node.responded();
    running.stream().filter(other -> other.sent.monotonicNanos() - attempt.sent.monotonicNanos() < 0)
        .forEach(overtaken -> overtaken.node.failed());
    if (policy == Policy.DECISION) {
      attempt.node.decided(System.nanoTime() - attempt.sent.monotonicNanos());
      Duration age = attempt.sent.ageAt(ClockReading.now());
      if (age.compareTo(settings.limits().maxDecisionAge()) > 0) {
        fail(Errors.tooOld(age, settings.limits().maxDecisionAge()), trailers);
        return;
      }
    }
    if (attempt.response != null) {
      listener.onHeaders(attempt.responseHeaders);
      listener.onMessage(attempt.response);
    }
    close(Status.OK, trailers);
  }

  private void failed(Attempt attempt, PortcullisException error, Metadata trailers) {
    mayBeApplied |= policy.isWrite() && attempt.wasSent && Errors.isUncertain(error);
    if (pool.isClosed()) {
      fail(Errors.of(Status.CANCELLED, "", "the client is closed"), trailers);
    } else if (context.isCancelled()) {
      fail(error, trailers);
    } else if (policy.isStream() ? Errors.isResumable(error) : Errors.isRetryable(error)) {
      retry(attempt, error, trailers);
    } else if (error.code() != Status.Code.RESOURCE_EXHAUSTED || running.isEmpty()) {
      // With another attempt running, the hedge may be what exceeded the limit, so that attempt decides.
      responder = attempt.node;
      attempt.node.responded();
      fail(error, trailers);
    }
  }

  private void retry(Attempt attempt, PortcullisException error, Metadata trailers) {
    // A result that was revoked on its way is not the node's fault.
    if (!error.reason().equals("ANSWER_CHANGING")) {
      attempt.node.failed();
    }
    if (attempt == committed || mayBeApplied && policy == Policy.UNREPEATABLE_WRITE) {
      fail(error, trailers);
      return;
    }
    // A wrong address or a wrong TLS setting is reported at the usual timeout.
    if (policy == Policy.REMOVAL && attempt.wasSent && !error.reason().equals(Errors.CLUSTER_MISMATCH)) {
      schedule.extendTo(timeoutNanos(settings.limits().removalTimeout()));
    }
    long now = System.nanoTime();
    // A lookup may work for longer than the timeout before its first message, so the next node starts afresh.
    boolean wasOpen = policy == Policy.STREAM && attempt.responseHeaders != null;
    if (wasOpen && error.code() != Status.Code.DEADLINE_EXCEEDED && ++reopenings < pool.size()) {
      schedule = new Schedule(pool.order(), now, timeoutNanos(settings.limits().timeout()));
    }
    boolean wasSlow = now - attempt.sent.monotonicNanos() >= attempt.shareNanos / 2;
    long pauseNanos = schedule.failed(attempt.node, wasSlow, policy == Policy.DECISION);
    if (!schedule.isTooLate(now + pauseNanos)) {
      attemptAfter(pauseNanos);
    } else if (running.isEmpty()) {
      boolean isFromCluster = !error.reason().isEmpty() && !error.reason().equals(Errors.CLUSTER_MISMATCH);
      fail(isFromCluster ? error : Errors.of(Status.UNAVAILABLE.withCause(error), "", "no node could be reached at "
          + pool.endpoints + " within " + schedule.allowedMs() + " ms: " + Errors.causeOf(error)), trailers);
    }
  }

  private void fail(PortcullisException error, Metadata trailers) {
    boolean isUncertain = mayBeApplied || !running.isEmpty() && policy.isWrite();
    close(Errors.statusOf(isUncertain ? Errors.afterUncertainAttempt(error) : error), trailers);
  }

  private void close(Status status, Metadata trailers) {
    isOver = true;
    if (nextAttempt != null) {
      nextAttempt.cancel(false);
    }
    running.forEach(Attempt::abandon);
    attempts.close();
    listener.onClose(status, trailers);
  }

  /** One attempt, whose callbacks run on gRPC's network threads. */
  private final class Attempt extends Listener<R> {
    final Node node;
    final ClockReading sent = ClockReading.now();
    final long shareNanos = schedule.shareNanos(sent.monotonicNanos());
    ClientCall<Q, R> call;
    Metadata responseHeaders;
    R response;
    volatile boolean wasSent;
    private volatile Future<?> opening;

    Attempt(Node node) {
      this.node = node;
    }

    void send() {
      Metadata outgoing = new Metadata();
      outgoing.merge(headers);
      if (pool.size() > 1) {
        outgoing.put(ClusterChannel.CLUSTER, pool.expectedCluster());
      }
      node.attempted();
      // A node limits the calls and the unread responses of a connection, so a watch does not share one with checks.
      ManagedChannel channel = policy == Policy.ENDLESS_STREAM ? pool.dial(node) : node.channel;
      attempts.run(() -> call = channel.newCall(target.method(), attemptOptions()));
      if (policy.isStream()) {
        opening = pool.schedule(() -> post(this::giveUpOpening), shareNanos);
      }
      call.start(this, outgoing);
      call.request(policy.isStream() ? 1 : 2);
      call.sendMessage(request);
      call.halfClose();
      if (channel != node.channel) {
        // The channel stays until its call ends.
        channel.shutdown();
      }
    }

    void abandon() {
      stopOpeningTimer();
      if (call != null) {
        call.cancel("the call has ended", null);
      }
    }

    @Override
    public void onHeaders(Metadata received) {
      responseHeaders = received;
      pool.observe(node, received.get(ClusterChannel.CLUSTER));
      // The first message of a lookup may take long, but that of a watch is due at once.
      if (policy == Policy.STREAM) {
        stopOpeningTimer();
      }
    }

    @Override
    public void onMessage(R message) {
      if (policy.isStream()) {
        stopOpeningTimer();
        post(() -> deliver(message));
      } else {
        response = message;
      }
    }

    @Override
    public void onClose(Status status, Metadata trailers) {
      stopOpeningTimer();
      pool.observe(node, trailers.get(ClusterChannel.CLUSTER));
      post(() -> {
        if (!running.remove(this)) {
          return;
        }
        if (status.isOk()) {
          succeeded(this, trailers);
        } else {
          failed(this, target.explain(Errors.of(status, trailers)), trailers);
        }
      });
    }

    /** The first message was requested in advance, and so counts against the caller's demand. */
    private void deliver(R message) {
      if (!running.contains(this)) {
        return;
      }
      if (committed == null) {
        committed = this;
        node.responded();
        listener.onHeaders(responseHeaders);
        // gRPC fails a stream that requests no message.
        if (demand > 1) {
          call.request((int) Math.min(demand - 1, Integer.MAX_VALUE));
        }
      }
      listener.onMessage(message);
    }

    private void giveUpOpening() {
      if (committed == null && running.remove(this)) {
        abandon();
        failed(this, Errors.of(Status.DEADLINE_EXCEEDED, "", "`" + node.address + "` did not answer"), new Metadata());
      }
    }

    private void stopOpeningTimer() {
      if (opening != null) {
        opening.cancel(false);
      }
    }

    private CallOptions attemptOptions() {
      ClientStreamTracer.Factory tracer = new ClientStreamTracer.Factory() {
        @Override
        public ClientStreamTracer newClientStreamTracer(ClientStreamTracer.StreamInfo info, Metadata metadata) {
          return new ClientStreamTracer() {
            @Override
            public void streamCreated(Attributes transport, Metadata metadata) {
              wasSent = true;
            }
          };
        }
      };
      CallOptions traced = options.withExecutor(Runnable::run).withStreamTracerFactory(tracer);
      if (!policy.isStream()) {
        return traced.withDeadlineAfter(shareNanos, TimeUnit.NANOSECONDS);
      }
      boolean needsDeadline = policy == Policy.STREAM && options.getDeadline() == null;
      return needsDeadline ? traced.withDeadlineAfter(STREAM_TIMEOUT_MINUTES, TimeUnit.MINUTES) : traced;
    }
  }
}
