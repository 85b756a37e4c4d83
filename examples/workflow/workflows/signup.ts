import { sleep } from 'workflow'

export async function signup(email: string) {
  'use workflow'
  await sendEmail(email, 'Welcome')
  await sleep('5s')
  await sendEmail(email, 'Three tips')
  return `onboarded ${email}`
}

async function sendEmail(to: string, subject: string) {
  'use step'
  console.log(`to ${to}: ${subject}`)
}
