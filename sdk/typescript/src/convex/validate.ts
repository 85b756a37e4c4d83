/** Checks values against exported Convex validators. No message contains a value, because errors are logged. */

export type Validator =
  | { type: 'null' | 'number' | 'bigint' | 'boolean' | 'string' | 'bytes' | 'any' }
  | { type: 'id' | 'function' | 'commitTs' }
  | { type: 'literal'; value: unknown }
  | { type: 'array'; value: Validator }
  | { type: 'record'; keys: Validator; values: Field }
  | { type: 'object'; value: Record<string, Field> }
  | { type: 'union'; value: Validator[] }

interface Field {
  fieldType: Validator
  optional: boolean
}

/** The type of the values that each simple or container validator accepts, as `typeOf` names it. */
const TYPES: Record<string, string> = {
  null: 'null',
  number: 'a number',
  bigint: 'a bigint',
  commitTs: 'a bigint',
  boolean: 'a boolean',
  string: 'a string',
  id: 'a string',
  function: 'a string',
  bytes: 'an ArrayBuffer',
  array: 'an array',
  record: 'an object',
  object: 'an object'
}

/** Returns the first mismatch, if there is one. `path` names `value`. */
export function mismatch(validator: Validator, value: unknown, path: string): string | undefined {
  if (validator.type === 'any') return undefined
  if (validator.type === 'union') return unionMismatch(validator, value, path)
  const fits =
    validator.type === 'literal' ? Object.is(validator.value, value) : TYPES[validator.type] === typeOf(value)
  if (!fits) return wrongType(validator, value, path)
  switch (validator.type) {
    case 'array':
      return first((value as unknown[]).entries(), ([index, item]) =>
        mismatch(validator.value, item, `${path}[${index}]`)
      )
    case 'record':
      // A record's keys are data, so the path leaves them out.
      return first(
        fieldsOf(value),
        ([key, item]) =>
          mismatch(validator.keys, key, `a key of ${path}`) ?? mismatch(validator.values.fieldType, item, `${path}.*`)
      )
    case 'object':
      return objectMismatch(validator.value, fieldsOf(value), path)
    default:
      return undefined
  }
}

/** Returns the path of a field that no validator declares. A name that could be data, such as an address, is `*`. */
export function fieldPath(path: string, name: string): string {
  return `${path}.${/^[A-Za-z_$][\w$]{0,63}$/.test(name) ? name : '*'}`
}

export function typeOf(value: unknown): string {
  if (value === undefined) return 'missing'
  if (value === null) return 'null'
  if (typeof value !== 'object') return `a ${typeof value}`
  if (Array.isArray(value)) return 'an array'
  if (value instanceof ArrayBuffer) return 'an ArrayBuffer'
  const name = (Object.getPrototypeOf(value) as object | null)?.constructor?.name ?? 'Object'
  return name === 'Object' ? 'an object' : `an instance of ${name}`
}

function objectMismatch(fields: Record<string, Field>, values: Map<string, unknown>, path: string) {
  const declared = first(Object.entries(fields), ([name, { fieldType, optional }]) => {
    if (values.has(name)) return mismatch(fieldType, values.get(name), `${path}.${name}`)
    return optional ? undefined : wrongType(fieldType, undefined, `${path}.${name}`)
  })
  const extra = [...values.keys()].find((name) => !Object.hasOwn(fields, name))
  if (declared !== undefined || extra === undefined) return declared
  return `${fieldPath(path, extra)} is not a declared field; declared: ${Object.keys(fields).join(', ') || 'none'}`
}

function unionMismatch(union: Validator & { type: 'union' }, value: unknown, path: string) {
  const near = new Set<string>()
  for (const member of union.value) {
    const problem = mismatch(member, value, path)
    if (problem === undefined) return undefined
    if (TYPES[member.type] === typeOf(value)) near.add(problem)
  }
  if (near.size === 0) return wrongType(union, value, path)
  return near.size === 1 ? [...near][0] : `${path} matches no member of its union: ${[...near].join('; or ')}`
}

function wrongType(validator: Validator, value: unknown, path: string): string {
  return `${path} is ${typeOf(value)}, expected ${expected(validator)}`
}

function expected(validator: Validator): string {
  switch (validator.type) {
    case 'any':
      return 'a value'
    case 'literal':
      return typeof validator.value === 'string' ? JSON.stringify(validator.value) : String(validator.value)
    case 'union':
      return [...new Set(validator.value.map(expected))].join(' or ')
    default:
      return TYPES[validator.type] ?? `the unsupported type ${validator.type}`
  }
}

/** Convex treats a field that is `undefined` as absent. */
function fieldsOf(value: unknown): Map<string, unknown> {
  return new Map(Object.entries(value as object).filter(([, item]) => item !== undefined))
}

function first<T>(items: Iterable<T>, check: (item: T) => string | undefined): string | undefined {
  for (const item of items) {
    const problem = check(item)
    if (problem !== undefined) return problem
  }
  return undefined
}
