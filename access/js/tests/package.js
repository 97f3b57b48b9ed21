// The client as a package: packed from a bare copy of its folder, installed outside the checkout, and used from there.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { runInNewContext } from 'node:vm';

import * as original from '../hongbao.js';

const FOLDER = fileURLToPath(new URL('..', import.meta.url));
const CHECKOUT = join(FOLDER, '../..');
const HUNG_AFTER_MS = 600_000;
const NAMES = Object.keys(original).sort();
/** Node 20.19 and later can require an ES module, which would hide a missing CommonJS entry. */
const WITHOUT_REQUIRE_ESM = ['--no-experimental-require-module'].filter((flag) => process.allowedNodeEnvironmentFlags.has(flag));

/** Prints the exports of `hongbao`, and the outcome of a call without a session. */
const USE = `
  const client = new hongbao.Client({ edges: ['edge'], request: async () => null });
  const names = Object.keys(hongbao).sort();
  client.shake().catch((error) => console.log(JSON.stringify([names, error instanceof hongbao.Refusal, error.code])));
`;
const USED = [NAMES, true, 'unauthorized'];

/** An app that names every export. Its expected errors fail if the types are missing or too lax. */
const TYPED_USE = `
  import { ${NAMES.join(', ')} } from 'hongbao-client';
  import type { PublicEvent } from 'hongbao-client';

  const client = new Client({ edges: ['edge'], request: fetchRequest });
  export const event: Promise<PublicEvent> = client.event();
  export const fen: Promise<number> = client.open(undefined, { channel: 'poster', first: true }).then((packet) => packet.amount_fen);
  export const code: string = new Refusal({ code: 'overloaded', message: 'The node is busy.' }).code;
  // @ts-expect-error
  new Refusal('x');
  // @ts-expect-error
  client.countClick('poster');
`;

const scratch = mkdtempSync(join(tmpdir(), 'hongbao-package-'));
const copy = join(scratch, 'copy');
const app = join(scratch, 'app');
const installed = join(app, 'node_modules/hongbao-client');
/** The packages that are pinned in deploy/setup/lint. */
let tools;

const textOf = (...path) => readFileSync(join(...path), 'utf8');
const manifest = () => JSON.parse(textOf(installed, 'package.json'));

/** Runs a program that must succeed, and returns its output. */
function run(cwd, program, ...words) {
  const { status, stdout, stderr, error } = spawnSync(program, words, { cwd, encoding: 'utf8', timeout: HUNG_AFTER_MS });
  assert.equal(status, 0, `${program} ${words.join(' ')}: ${error ?? stdout + stderr}`);
  return stdout.trim();
}

/** Runs npm without a registry, and with an empty cache. */
function npm(cwd, ...words) {
  return run(cwd, 'npm', ...words, '--offline', '--no-audit', '--no-update-notifier', '--cache', join(scratch, 'cache'));
}

/** Writes files into the app, and checks them strictly, with the language's library only. */
function checkTypes(sources, options) {
  for (const [name, text] of Object.entries(sources)) writeFileSync(join(app, name), text);
  const strict = { strict: true, skipLibCheck: false, noEmit: true, target: 'es2019', lib: ['es2019'], types: [] };
  const project = { files: Object.keys(sources), compilerOptions: { ...strict, ...options } };
  writeFileSync(join(app, 'tsconfig.json'), JSON.stringify(project));
  run(app, process.execPath, join(tools, 'typescript/bin/tsc'));
}

before(() => {
  tools = join(run(CHECKOUT, join(CHECKOUT, 'deploy/setup/lint/tools.sh')), 'node_modules');
  cpSync(FOLDER, copy, { recursive: true });
  mkdirSync(app);
  writeFileSync(join(app, 'package.json'), '{}');
  npm(copy, 'pack', '--ignore-scripts=false', '--pack-destination', scratch);
  const tarball = readdirSync(scratch).find((name) => name.endsWith('.tgz'));
  npm(app, 'install', '--ignore-scripts', join(scratch, tarball));
});

after(() => rmSync(scratch, { recursive: true }));

test('the package has the version and the licence of the workspace', () => {
  const workspace = textOf(CHECKOUT, 'Cargo.toml').split('[workspace.package]')[1];
  for (const key of ['version', 'license']) {
    const [, value] = workspace.match(new RegExp(`^${key} = "(.*)"`, 'm'));
    assert.equal(manifest()[key], value, `copy the ${key} of Cargo.toml to access/js/package.json`);
  }
  assert.ok(textOf(installed, 'LICENSE') === textOf(CHECKOUT, 'LICENSE'), 'copy LICENSE to access/js');
});

test('the package has the client and its example, and no tests', () => {
  const files = ['LICENSE', 'README.md', 'commonjs', 'hongbao.d.ts', 'hongbao.js', 'miniprogram', 'package.json'];
  assert.deepEqual(readdirSync(installed).sort(), files);
});

test('packing leaves nothing in the folder', () => {
  assert.deepEqual(readdirSync(copy), readdirSync(FOLDER));
});

test('an ES module imports it', () => {
  writeFileSync(join(app, 'use.mjs'), `import * as hongbao from 'hongbao-client';${USE}`);
  assert.deepEqual(JSON.parse(run(app, process.execPath, 'use.mjs')), USED);
});

test('CommonJS requires it, on a Node that cannot require ES modules', () => {
  writeFileSync(join(app, 'use.cjs'), `const hongbao = require('hongbao-client');${USE}`);
  assert.deepEqual(JSON.parse(run(app, process.execPath, ...WITHOUT_REQUIRE_ESM, 'use.cjs')), USED);
});

test('the entries for mini programs run with only the language and `exports`', async () => {
  for (const entry of [manifest().main, `${manifest().miniprogram}/index.js`]) {
    assert.match(entry, /\.js$/);
    const hongbao = {};
    runInNewContext(textOf(installed, entry), { exports: hongbao });
    const printed = await new Promise((log) => runInNewContext(USE, { hongbao, console: { log } }));
    assert.deepEqual(JSON.parse(printed), USED);
  }
});

test('strict TypeScript accepts it under node16, from both kinds of module', () => {
  checkTypes({ 'typed.mts': TYPED_USE, 'typed.cts': TYPED_USE }, { module: 'node16' });
});

test('strict TypeScript accepts it under a bundler', () => {
  checkTypes({ 'typed.ts': TYPED_USE }, { module: 'esnext', moduleResolution: 'bundler' });
});

test("the package and its example pass WeChat's typings, without the DOM", () => {
  const example = textOf(installed, 'miniprogram/rain.js').replaceAll("'../hongbao.js'", "'hongbao-client'");
  const wechat = { module: 'commonjs', moduleResolution: 'node10', typeRoots: [tools], types: ['miniprogram-api-typings'] };
  checkTypes({ 'typed.ts': TYPED_USE, 'rain.js': example }, { ...wechat, allowJs: true, checkJs: true });
});
