/** Waits for a promise. After the timeout, returns or throws what `late` does. */
export async function withTimeout<T>(promise: Promise<T>, timeoutMs: number, late: () => T): Promise<T> {
  const { promise: timeout, resolve } = Promise.withResolvers<undefined>();
  const timer = setTimeout(resolve, timeoutMs, undefined);
  try {
    const result = await Promise.race([promise.then((value) => ({ value })), timeout]);
    return result ? result.value : late();
  } finally {
    clearTimeout(timer);
  }
}
