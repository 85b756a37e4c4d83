export { MillpondError } from './errors.js'
export { newJobId } from './ids.js'
