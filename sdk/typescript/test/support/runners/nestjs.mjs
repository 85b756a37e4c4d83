// Resolves NestJS for the tests.

export { Inject, Module } from '@nestjs/common'
export { NestFactory } from '@nestjs/core'
