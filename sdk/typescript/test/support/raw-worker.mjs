// A worker that puts its terminal in raw mode and sends itself SIGTERM. With STOPS, it first waits to be continued.

import { Millpond } from 'millpond'

const app = new Millpond({ url: process.env.SERVER })
app.task('raw', () => {})
await app.work()
process.stdin.setRawMode(true)
if (process.env.STOPS) process.kill(process.pid, 'SIGSTOP')
process.kill(process.pid, 'SIGTERM')
