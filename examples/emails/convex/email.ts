import { v } from 'convex/values'
import { NonRetryableError } from 'notusbase-modules/queue'

import { deliver } from '../mail-service'
import { internalAction } from './_generated/server'

/** A retry can repeat a delivery that succeeded, so the service gets `key` to recognize it. */
export const send = internalAction({
  args: { to: v.string(), key: v.string() },
  returns: v.object({ messageId: v.string() }),
  handler: async (_ctx, { to, key }) => {
    const response = await deliver({ to, subject: 'Welcome', idempotencyKey: key })
    if (response.status === 422) throw new NonRetryableError('the mail service rejected the address')
    if (!response.ok) throw new Error(`the mail service returned ${response.status}`)
    return (await response.json()) as { messageId: string }
  }
})
