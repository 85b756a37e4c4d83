/** Reads an app's secrets, and removes their values from text. Secrets are never sent to the server. */

import { parse } from 'dotenv'
import { existsSync } from 'node:fs'
import { join } from 'node:path'

import { readText } from './config/parse.js'

/** Shorter values, such as `true` or a port, also occur in text that has nothing to do with them. */
const REDACTED_LENGTH_MIN = 6
const ASSIGNMENT = /^(export\s+)?[\w.-]+(\s*=|:\s)/

export interface SecretsFile {
  values: Record<string, string>
  warnings: string[]
}

/** Returns the names that a project's file of local secrets can have, in order of precedence. */
export function devVarsNames(env: string | undefined): string[] {
  return env === undefined ? ['.dev.vars'] : [`.dev.vars.${env}`, '.dev.vars']
}

export function findDevVars(directory: string, env: string | undefined): string | undefined {
  return devVarsNames(env)
    .map((name) => join(directory, name))
    .find((file) => existsSync(file))
}

/** Reads a file in dotenv syntax, with the parser that Wrangler uses. No error or warning quotes the file. */
export async function readSecrets(file: string | undefined): Promise<SecretsFile> {
  if (file === undefined) return { values: {}, warnings: [] }
  const text = await readText(file)
  const values = parse(text)
  const multiline = Object.values(values).filter((value) => value.includes('\n'))
  const continuations = new Set(multiline.flatMap((value) => value.split('\n').map((line) => line.trim())))
  // dotenv skips a line that it cannot parse.
  const warnings = text.split('\n').flatMap((raw, index) => {
    const line = raw.trim()
    const parsed = line === '' || line.startsWith('#') || ASSIGNMENT.test(line)
    if (parsed || continuations.has(line.replace(/["'`]\s*(#.*)?$/, '').trimEnd())) return []
    return [`${file}:${index + 1}: this line is ignored, expected NAME=VALUE`]
  })
  for (const [name, value] of Object.entries(values)) {
    const isQuoted = [...'"\'`'].some((quote) => text.includes(quote + value + quote))
    if (/^["'`\u2018\u201c]/.test(value) && !isQuoted)
      warnings.push(`${file}: the value of ${name} starts with an unclosed or typographic quote, which is kept`)
  }
  return { values, warnings }
}

/** Usual values of variables such as `NODE_ENV`. Redacting them would garble host names and paths. */
const SETTINGS = ['development', 'localhost', 'preview', 'production', 'staging']

/** Replaces the values of secrets. It learns those of the host's environment as the app reads them. */
export class Redactor {
  /** Longest first, because one secret can contain another. */
  #forms: string[] = []

  constructor(secrets: Record<string, string>) {
    for (const value of Object.values(secrets)) this.add(value)
  }

  add(value: string): void {
    if (value.length < REDACTED_LENGTH_MIN || SETTINGS.includes(value)) return
    // `console.error` indents the lines of a stack trace, so each line of a key is replaced on its own too.
    const lines = value.split('\n').filter((line) => line.length >= REDACTED_LENGTH_MIN)
    const forms = [value, JSON.stringify(value).slice(1, -1), encodeURIComponent(value), ...lines]
    this.#forms = [...new Set([...this.#forms, ...forms])].sort((a, b) => b.length - a.length)
  }

  readonly text = (text: string): string =>
    this.#forms.reduce((rest, form) => rest.replaceAll(form, '[redacted]'), text)

  /** Returns output without secrets. Output that has none is returned as it is, even if it is not text. */
  readonly bytes = (data: Uint8Array): Uint8Array => {
    if (this.#forms.length === 0) return data
    const text = Buffer.from(data).toString()
    const redacted = this.text(text)
    return redacted === text ? data : Buffer.from(redacted)
  }
}
