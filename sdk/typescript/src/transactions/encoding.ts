/** Applies a codec to the calls in a transaction. */

import { encodeBody } from '../codec/bodies.js'
import type { Codec } from '../codec/envelope.js'
import type { Db } from './db.js'

const lastEncodings = new WeakMap<Db, Promise<unknown>>()

/** Resolves after the earlier calls with this `db`, so that a slow codec does not reorder concurrent sends. */
export async function encodeInOrder<Body extends object>(codec: Codec, db: Db, body: Body): Promise<Body> {
  const encoding = encodeBody(codec, body)
  const turn = Promise.allSettled([lastEncodings.get(db), encoding]).then(() => {})
  lastEncodings.set(db, turn)
  await turn
  return encoding
}
