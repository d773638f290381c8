/**
 * The client for Portcullis, a strongly consistent authorization store. Start with {@link dev.portcullis.Portcullis}.
 *
 * <p>Values such as {@link dev.portcullis.Check} are immutable: their {@code with} methods return copies. No argument
 * may be null or empty, so that an unset variable cannot widen a deletion or a lookup.
 */
package dev.portcullis;
