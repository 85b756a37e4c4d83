// A web application whose requests share one client. The tests bundle it with either client, for each runtime.

import { Millpond, MillpondError } from 'millpond/edge'

/* global SERVER_URL */
let app
const tasks = new Map()

async function act({ queue, id, method, args }, request) {
  // The main client generates a random ID, which workerd allows only in a request.
  app ??= new Millpond({ url: SERVER_URL })
  if (!tasks.has(queue)) tasks.set(queue, app.task(queue))
  const task = tasks.get(queue)
  if (method === 'eventsResponse') return task.job(id).eventsResponse(request)
  if (method === 'events') {
    const events = []
    for await (const event of task.job(id).events(...args)) events.push(event)
    return events
  }
  if (method === 'abandon') {
    // The request ends with a send in flight, as when a user closes the page.
    task.enqueue(...args).catch(() => {})
    return new Promise((resolve) => setTimeout(resolve, 1))
  }
  return (id ? task.job(id) : task)[method](...args)
}

export default {
  async fetch(request) {
    try {
      const value = await act(await request.json(), request)
      return value instanceof Response ? value : Response.json({ value })
    } catch (error) {
      return Response.json({ error: { ...error, message: error.message, isOurs: error instanceof MillpondError } })
    }
  }
}
