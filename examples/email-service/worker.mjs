// One worker process of demo.mjs. It prints the server's start time of every attempt, and stops when stdin closes.

import { Millpond } from 'millpond'

import { emailHandler, openEmails } from './service.mjs'

const millpond = await Millpond.connect({ url: process.env.MILLPOND_URL })
const emails = await openEmails(millpond)
const handle = emailHandler((email, signal) =>
  fetch(process.env.MAIL_API_URL, { method: 'POST', body: JSON.stringify(email), signal })
)

await emails.work(
  (job, context) => {
    console.log(job.startTime.toISOString())
    return handle(job, context)
  },
  { concurrency: 10 }
)
process.stdin.resume().once('end', () => millpond.close())
process.send('ready')
