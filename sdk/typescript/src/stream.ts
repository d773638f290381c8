// The response stream of one node.

import type { DescMessage, MessageShape } from "@bufbuild/protobuf";
import type { StreamResponse } from "@connectrpc/connect";
import { PortcullisError } from "./errors.js";
import { failureOf } from "./failure.js";
import type { Node } from "./node.js";

export class Stream<I extends DescMessage, O extends DescMessage> {
  readonly node: Node;
  readonly header: Headers;
  readonly #controller: AbortController;
  readonly #response: StreamResponse<I, O>;
  readonly #messages: AsyncIterator<MessageShape<O>, unknown>;
  #peeked?: IteratorResult<MessageShape<O>, unknown>;
  #signal?: AbortSignal;
  #deadline?: NodeJS.Timeout;
  #hasTimedOut = false;

  constructor(node: Node, controller: AbortController, response: StreamResponse<I, O>) {
    this.node = node;
    this.header = response.header;
    this.#controller = controller;
    this.#response = response;
    this.#messages = response.message[Symbol.asyncIterator]();
  }

  get hasTimedOut(): boolean {
    return this.#hasTimedOut;
  }

  /** Makes the stream end when the caller aborts it, or at the caller's deadline. */
  bind(signal: AbortSignal | undefined, timeoutMs: number | undefined): void {
    this.#signal = signal;
    signal?.addEventListener("abort", this.close);
    if (timeoutMs !== undefined) {
      this.#deadline = setTimeout(() => {
        this.#hasTimedOut = true;
        this.close();
      }, timeoutMs).unref();
    }
    if (signal?.aborted) this.close();
  }

  /** Waits for the next message, and returns whether there is one. It throws Connect's errors. */
  async peek(): Promise<boolean> {
    try {
      this.#signal?.throwIfAborted();
      this.#peeked ??= await this.#messages.next();
      return this.#peeked.done !== true;
    } catch (error) {
      this.close();
      throw this.#hasTimedOut ? new PortcullisError("unavailable", "the stream did not end within `timeoutMs`") : error;
    }
  }

  /** Returns the next message, or `undefined` at the end. */
  async next(): Promise<MessageShape<O> | undefined> {
    try {
      await this.peek();
    } catch (thrown) {
      this.#signal?.throwIfAborted();
      throw failureOf(thrown).error;
    }
    const message = this.#peeked?.done ? undefined : this.#peeked?.value;
    this.#peeked = undefined;
    return message;
  }

  readonly close = (): void => {
    clearTimeout(this.#deadline);
    this.#signal?.removeEventListener("abort", this.close);
    this.#controller.abort();
  };

  /** Returns the stream in the form that generated stubs take. */
  response(): StreamResponse<I, O> {
    return { ...this.#response, message: this.#iterate() };
  }

  async *#iterate(): AsyncGenerator<MessageShape<O>> {
    try {
      for (let message = await this.next(); message; message = await this.next()) yield message;
    } finally {
      this.close();
    }
  }
}
