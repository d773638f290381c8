package dev.portcullis;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** Reads a response stream. Unlike a blocking stub's iterator, it can be cancelled, and can time out on silence. */
final class Responses<R> implements AutoCloseable {
  private final ClientCall<?, R> call;
  private final BlockingQueue<Event<R>> events = new LinkedBlockingQueue<>();

  /** Has neither a message nor an error at the end of the stream. */
  private record Event<R>(R message, PortcullisException error) {}

  <Q> Responses(Channel channel, MethodDescriptor<Q, R> method, Q request) {
    ClientCall<Q, R> started = channel.newCall(method, CallOptions.DEFAULT);
    started.start(new ClientCall.Listener<>() {
      @Override
      public void onMessage(R message) {
        events.add(new Event<>(message, null));
      }

      @Override
      public void onClose(Status status, Metadata trailers) {
        events.add(new Event<>(null, status.isOk() ? null : Errors.of(status, trailers)));
      }
    }, new Metadata());
    started.request(1);
    started.sendMessage(request);
    started.halfClose();
    call = started;
  }

  /** Returns a lazy stream of the values that a source gives before its first null. */
  static <T> Stream<T> stream(Supplier<T> source) {
    return StreamSupport.stream(new Spliterators.AbstractSpliterator<T>(Long.MAX_VALUE, Spliterator.ORDERED) {
      private boolean hasEnded;

      @Override
      public boolean tryAdvance(Consumer<? super T> action) {
        T value = hasEnded ? null : source.get();
        hasEnded = value == null;
        if (!hasEnded) {
          action.accept(value);
        }
        return !hasEnded;
      }
    }, false);
  }

  /** Returns the next message, or null at the end. */
  R next() {
    return next(Long.MAX_VALUE);
  }

  R next(long silenceMaxNanos) {
    Event<R> event;
    try {
      event = events.poll(silenceMaxNanos, TimeUnit.NANOSECONDS);
    } catch (InterruptedException e) {
      close();
      throw Errors.interrupted(e);
    }
    if (event == null) {
      close();
      throw Errors.of(Status.UNAVAILABLE, "", "the node went silent");
    }
    if (event.error != null) {
      throw event.error;
    }
    call.request(1);
    return event.message;
  }

  @Override
  public void close() {
    call.cancel("the stream was closed", null);
  }
}
