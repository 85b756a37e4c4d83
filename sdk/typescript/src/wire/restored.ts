/** The type of the result that a workflow gets from its step. */

type Primitive = string | number | boolean | bigint | null | undefined | void
type Data = Primitive | Date | Uint8Array | ArrayBuffer

/**
 * Describes a value as it is restored: `toJSON` is followed, and methods are gone. It refuses nothing, although a value
 * that cannot be restored fails the job. `Kept` has further types that stay as they are.
 */
export type Restored<T, Kept = never> = unknown extends T
  ? T
  : T extends Data | Kept
    ? T
    : T extends { toJSON(): infer Replacement }
      ? Restored<Replacement, Kept>
      : T extends ReadonlyMap<infer Key, infer Value>
        ? Map<Restored<Key, Kept>, Restored<Value, Kept>>
        : T extends ReadonlySet<infer Item>
          ? Set<Restored<Item, Kept>>
          : T extends readonly unknown[]
            ? { [Index in keyof T]: Restored<T[Index], Kept> }
            : { [Key in keyof T as IsMethod<T[Key]> extends true ? never : Key]: Restored<T[Key], Kept> }

type IsMethod<T> = unknown extends T ? false : [T] extends [(...args: never[]) => unknown] ? true : false
