import { v } from 'convex/values'
import { Queue, vOnCompleteArgs } from 'notusbase-modules/queue'

import { internal } from './_generated/api'
import { internalMutation, mutation, query } from './_generated/server'

const emails = new Queue('emails', { maxParallelism: 5, retry: true })

/** Enqueues one email for each address, all or none, and returns the tasks' IDs. */
export const send = mutation({
  args: { addresses: v.array(v.string()) },
  handler: async (ctx, { addresses }): Promise<string[]> => {
    const ids = []
    for (const to of addresses) {
      const args = { to, key: `welcome:${to}` }
      const options = { onComplete: internal.welcome.sent, context: { to } }
      ids.push(await emails.enqueueAction(ctx, internal.email.send, args, options))
    }
    return ids
  }
})

export const sent = internalMutation({
  args: vOnCompleteArgs(v.object({ to: v.string() })),
  handler: (_ctx, { context, result }) => {
    if (result.kind === 'success') console.log(`sent to ${context.to}`)
    if (result.kind === 'failed') console.error(`gave up on ${context.to}: ${result.error}`)
  }
})

export const status = query({
  args: { id: v.string() },
  handler: (ctx, { id }) => emails.status(ctx, id)
})
