// A process that runs tasks, and stops at checkpoints so that its parent can count or kill it there.

import { action, mutation, Queue, Workpool } from 'millpond/workpool'

const settings = JSON.parse(process.argv[2])
const waiting = new Map()
let checkpoints = 0

process.on('message', (id) => waiting.get(id)())
process.on('disconnect', () => process.exit())

function checkpoint(name) {
  return new Promise((resolve) => {
    waiting.set(++checkpoints, resolve)
    process.send({ id: checkpoints, name })
  })
}

async function write(ctx, note) {
  if (settings.databaseUrl) await ctx.sql`insert into notes values (${note})`
  await new Queue('effects').enqueueAction(ctx, 'act', {}, { runAfter: 3_600_000 })
  await checkpoint(note)
}

const workpool = await Workpool.connect({
  ...settings,
  log() {},
  functions: {
    act: action((ctx, { name }) => checkpoint(name)),
    write: mutation((ctx, { note }) => write(ctx, note)),
    done: mutation((ctx, { context, result }) => write(ctx, `${context} ${result.kind}`))
  }
})
workpool.start()
process.send({})
