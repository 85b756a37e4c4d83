/** Reads a config file into plain values. */

import * as jsonc from 'jsonc-parser'
import { readFile } from 'node:fs/promises'
import { basename, extname } from 'node:path'
import * as toml from 'smol-toml'

import { messageOf } from '../../base/errors.js'
import { UsageError } from '../command.js'

export async function parseFile(file: string): Promise<unknown> {
  const text = await readText(file)
  return extname(file) === '.toml' ? parseToml(file, text) : parseJson(file, text)
}

/** Returns the text of a file, with `\n` for every kind of line ending. */
export async function readText(file: string): Promise<string> {
  const bytes = await readFile(file).catch((error: unknown) => {
    throw new UsageError(`${file} cannot be read: ${messageOf(error)}`)
  })
  return decode(file, bytes).replace(/\r\n?/g, '\n')
}

/** Decodes UTF-8, or the UTF-16 that Windows tools write, and drops the byte-order mark. */
function decode(file: string, bytes: Buffer): string {
  const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)] ?? 'utf-8'
  const decoder = new TextDecoder(encoding, { fatal: true })
  try {
    if (encoding !== 'utf-8' || !bytes.includes(0)) return decoder.decode(bytes)
  } catch {
    // Reported below, with its position.
  }
  const text = new TextDecoder(encoding).decode(bytes)
  const offset = Math.max(text.indexOf('\ufffd'), text.indexOf('\0'))
  throw errorAt(file, text, offset, `invalid ${encoding.toUpperCase()}; save the file as UTF-8`)
}

function parseToml(file: string, text: string): unknown {
  try {
    return toml.parse(text)
  } catch (error) {
    if (!(error instanceof toml.TomlError)) throw error
    // The rest of the message quotes the file, whose variables can be secrets.
    const [problem] = error.message.split('\n')
    const rest = text.split('\n')[error.line - 1]?.slice(error.column - 1) ?? ''
    throw new UsageError(`${file}:${error.line}:${error.column}: ${problem}${firstCharacter(rest)}`)
  }
}

function parseJson(file: string, text: string): unknown {
  // Wrangler allows comments and trailing commas in wrangler.json too.
  const strict = basename(file) === 'runlot.json'
  const objects: Set<string>[] = []
  const visitor: jsonc.JSONVisitor = {
    onObjectBegin: () => void objects.push(new Set()),
    onObjectEnd: () => void objects.pop(),
    onObjectProperty(key, offset) {
      if (objects.at(-1)?.has(key)) throw errorAt(file, text, offset, `duplicate key ${JSON.stringify(key)}`)
      objects.at(-1)?.add(key)
    },
    onError(code, offset) {
      throw errorAt(file, text, offset, `invalid JSON: ${explain(code, text, offset)}`)
    }
  }
  jsonc.visit(text, visitor, { disallowComments: strict, allowTrailingComma: !strict })
  // Unlike `jsonc.parse`, this keeps a key named __proto__.
  return jsonc.getNodeValue(jsonc.parseTree(text) as jsonc.Node)
}

function explain(code: jsonc.ParseErrorCode, text: string, offset: number): string {
  const name = jsonc.printParseErrorCode(code)
  if (name === 'InvalidCommentToken') return 'comments are not allowed in this file'
  if (/[\]}]/.test(text.charAt(offset)) && text.slice(0, offset).trimEnd().endsWith(',')) {
    return 'trailing commas are not allowed in this file'
  }
  return name.replace(/\B[A-Z]/g, ' $&').toLowerCase() + firstCharacter(text.slice(offset))
}

/** Names the character at an error. A no-break space or a typographic quote is shown with its code point. */
function firstCharacter(rest: string): string {
  const code = rest.codePointAt(0)
  if (code === undefined) return ''
  const point = code > 0x7e ? ` (U+${code.toString(16).toUpperCase().padStart(4, '0')})` : ''
  return ` at ${JSON.stringify(String.fromCodePoint(code))}${point}`
}

function errorAt(file: string, text: string, offset: number, problem: string): UsageError {
  const lines = text.slice(0, offset).split('\n')
  return new UsageError(`${file}:${lines.length}:${(lines.at(-1) ?? '').length + 1}: ${problem}`)
}
