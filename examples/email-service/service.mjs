// The queue, its schedule and its handler.

import { SnoozeError } from 'millpond'

/** Returns the queue. Every process can call this when it starts. */
export async function openEmails(millpond) {
  const emails = millpond.jobQueue('emails')
  await emails.ensure({
    rateLimit: { max: 5, perMs: 1000 },
    retryLimit: 5,
    retryBackoff: true
  })
  const job = { data: { to: 'team@example.com', subject: 'Nightly digest' } }
  await emails.schedule('0 3 * * *', { key: 'nightly', job })
  return emails
}

/** Returns a handler. `post(email, signal)` calls the mail API and returns its `Response`. */
export function emailHandler(post) {
  return async (job, { signal, progress, log }) => {
    progress('sending')
    const response = await post(job.data, signal)
    const body = await response.text()
    log(`the mail API returned ${response.status}`)
    if (response.status === 429) {
      progress('waiting')
      const seconds = Number(response.headers.get('retry-after')) || 1
      throw new SnoozeError({ delayMs: seconds * 1000, holdQueue: true })
    }
    if (!response.ok) throw new Error(`the mail API returned ${response.status}: ${body}`)
    progress('sent')
    return JSON.parse(body)
  }
}
