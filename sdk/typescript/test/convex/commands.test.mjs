import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'

import { query, startPostgres } from '../support/postgres.mjs'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { linkConvex, resultOf, runWithDev } from './support.mjs'

/** The usage that NotusBase documents, with the imports and the action that it leaves out. */
const DOCUMENTED = {
  'convex/schema.ts': `import { defineSchema } from "convex/server";
    import { queueTables } from "notusbase-modules/queue/schema";
    export default defineSchema({ ...queueTables });`,
  'convex/queue.ts': 'export * from "notusbase-modules/queue";',
  'convex/signup.ts': `import { v } from "convex/values";
    import { internalMutation, mutation } from "./_generated/server";
    import { Queue, vOnCompleteArgs } from "notusbase-modules/queue";
    import { internal } from "./_generated/api";
    const emails = new Queue("emails", { maxParallelism: 5, retry: true });
    export const send = mutation({
      args: { to: v.string() },
      handler: async (ctx, { to }): Promise<string> => {
        return emails.enqueueAction(ctx, internal.email.send, { to }, {
          onComplete: internal.email.sent,
          context: { to },
        });
      },
    });
    export const sent = internalMutation({
      args: vOnCompleteArgs(v.object({ to: v.string() })),
      handler: async (ctx, { workId, context, result }) => {
        if (result.kind === "failed") console.error(context.to, result.error);
      },
    });`,
  'convex/email.ts': `import { v } from "convex/values";
    import { NonRetryableError } from "notusbase-modules/queue";
    import { internalAction } from "./_generated/server.js";
    export { sent } from "./signup";
    export const send = internalAction({
      args: { to: v.string() },
      handler: async (ctx, { to }) => {
        if (!to.includes("@")) throw new NonRetryableError("bad address");
        console.log("delivered");
        return { bytes: 7n };
      },
    });`,
  'convex/email.test.ts': 'import "a-test-runner"'
}

const TASKS = `import { Queue } from 'notusbase-modules/queue'
  import { mutation } from './_generated/server'
  const pool = new Queue('pool', { sweepMs: 1000 })
  export const enqueue = mutation((ctx, { name, args = {} }) => pool.enqueueAction(ctx, name, args))`
const action = (name, body) => `import { action } from '../_generated/server'
  export const ${name} = action(async (ctx, args) => { ${body} })`

function start(t, args, options) {
  const command = startCommand(args, options)
  t.after(() => command.stop('SIGKILL'))
  return command
}

describe('a convex/ folder', { concurrency: true }, () => {
  test("host and run execute NotusBase's documented usage", async (t) => {
    const server = await startServer()
    t.after(() => server.stop())
    const cwd = linkConvex(writeProject(DOCUMENTED))
    const run = (...args) => runCommand(['run', ...args, '--url', server.url], { cwd })
    const host = start(t, ['host', cwd, '--url', server.url], {})
    await host.until(/hosting 4 functions/)

    const id = await resultOf(run('signup:send', '{"to": "nobody"}'))
    await host.until(/^nobody bad address$/m)
    await eventually('the failure is logged', () => host.output.stderr.includes(`task ${id} (email:send) failed`))

    const direct = await run('email:send', '{"to": "ada@example.com"}')
    assert.deepEqual(await resultOf(direct), { bytes: { $integer: 'BwAAAAAAAAA=' } })
    assert.equal(direct.stderr, 'delivered\n')
    for (const [args, code, message] of [
      [['email:send', '{"to": "nobody"}'], 1, /^millpond: cannot run email:send: bad address\n$/],
      [['email:missing'], 1, /cannot run email:missing: .*email:missing/],
      [['signup:send', '{"to": 7}'], 1, /signup:send: args.to is a number, expected a string\n$/],
      [['signup:send', '{"to": secret}'], 2, /: the arguments are not valid JSON\n$/]
    ]) {
      const result = await run(...args)
      assert.match(result.stderr, message)
      assert.deepEqual([result.code, result.stdout], [code, ''])
    }
    assert.equal((await host.stop()).code, 0)
    assert.ok(!readdirSync(join(cwd, 'convex')).includes('_generated'))
  })

  test('dev reloads on save, keeps the last good code, and restarts after a crash', async (t) => {
    const own = {
      'convex/_generated/server.js':
        "export { mutationGeneric as mutation, actionGeneric as action } from 'convex/server'\nconsole.log('own server.js')"
    }
    const cwd = linkConvex(writeProject({ ...own, 'convex/tasks.ts': TASKS }))
    const save = (code) => writeProject({ 'convex/jobs/work.ts': code }, cwd)
    const enqueue = (name, args) => resultOf(runWithDev({ cwd }, 'tasks:enqueue', { name, args }))
    const dev = start(t, ['dev'], { cwd })
    await dev.until(/own server.js\nhosting 1 function\n/)
    assert.deepEqual(readdirSync(join(cwd, 'convex/_generated')), ['server.js'])

    save(action('first', 'if (args.crash) process.exit(7); console.log("first ran")'))
    await dev.until(/hosting 2 functions/)
    await enqueue('jobs/work:first', { crash: true })
    await dev.until(/restarting the functions in 250 ms: the thread exited with code 7/)

    // `run` loads the folder too, so the task is enqueued before the code breaks, and waits for this file.
    const gate = JSON.stringify(join(cwd, 'gate'))
    save(
      action(
        'second',
        `while (!require('fs').existsSync(${gate})) await new Promise((r) => setTimeout(r, 20))
      console.log('second ran')`
      )
    )
    await dev.until(/hosting 2 functions/)
    await enqueue('jobs/work:second')
    await enqueue('jobs/work:first', { to: 'secret' })
    await dev.until(/\(jobs\/work:first\) failed for good after 1 attempts?: .*jobs\/work:first/)

    save('export const broken =\n;')
    await dev.until(/work.ts:2:1: Unexpected ";"\nmillpond: the last good version keeps running/)
    save('undeclared()')
    await dev.until(/does not load: ReferenceError.*work.ts:1:.*\nmillpond: the last good/)
    writeProject({ gate: '' }, cwd)
    await dev.until(/second ran/)
    const { code, stdout, stderr } = await dev.stop('SIGINT')
    assert.equal(code, 0)
    assert.doesNotMatch(stdout + stderr, /secret/)
  })

  test('run gets the database of dev, whose password is in no file', async (t) => {
    const postgres = await startPostgres()
    await query(postgres.url, 'create table notes (body text)')
    const cwd = linkConvex(
      writeProject({
        'convex/notes.ts': `import { Queue } from 'notusbase-modules/queue'
          import { internal } from './_generated/api'
          import { mutation } from './_generated/server'
          export default mutation(async (ctx, { body }) => {
            await ctx.sql.query('insert into notes values ($1)', [body])
            if (body === 'run') await new Queue('notes').enqueueMutation(ctx, internal.notes.default, { body: 'task' })
          })`
      })
    )
    const url = postgres.url.replace('postgres@', 'postgres:hunter2@')
    const dev = start(t, ['dev', '--database-url', url, '--database-schema', 'pools'], { cwd })
    t.after(() => postgres.stop())
    await dev.until(/hosting 1 function/)
    assert.equal(await resultOf(runWithDev({ cwd: join(cwd, 'convex') }, 'notes', { body: 'run' })), null)
    const notes = () => query(postgres.url, 'select body from notes order by body')
    await eventually('the task has written', async () => (await notes()).length > 1)
    assert.deepEqual(await notes(), [{ body: 'run' }, { body: 'task' }])

    for (const directory of [join(cwd, 'convex'), process.env.MILLPOND_SOCKET_DIR]) {
      for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
        if (entry.isFile()) assert.doesNotMatch(readFileSync(join(entry.parentPath, entry.name), 'utf8'), /hunter2/)
      }
    }
    assert.deepEqual(readdirSync(cwd).sort(), ['convex', 'node_modules'])
    assert.equal((await dev.stop()).code, 0)
  })

  test('bad projects and options are refused before connecting', async () => {
    const cwd = writeProject({ 'bare/convex/a.ts': '', 'both/convex/a.ts': '', 'both/runlot.json': {} })
    linkConvex(join(cwd, 'both'))
    const url = ['--url', `unix:${join(cwd, 'no-server')}`]
    for (const [args, message] of [
      [['host', 'bare', ...url], /the convex package is not installed in .*bare: run `npm install convex`/],
      [['dev', 'bare', '--listen', '127.0.0.1:0'], /--listen does not apply to a convex\/ folder/],
      [
        ['host', 'both', '--database-schema', 'a', ...url],
        /using runlot.json.*\n.*--database-schema needs --database-url/
      ],
      [['host', 'both/convex', '--database-schema', 'a', ...url], /--database-schema needs --database-url/]
    ]) {
      const { code, stderr } = await runCommand(args, { cwd })
      assert.match(stderr, message)
      assert.equal(code, 2)
    }
  })
})
