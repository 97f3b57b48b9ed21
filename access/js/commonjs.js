// Writes the client as CommonJS into commonjs/ while npm packs it, and with `--remove` deletes that folder.
//
// The folder has a package.json of its own instead of `.cjs` files, because mini programs load only `.js` files.

import { copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';

const EXPORT = /^export ((?:class|function|async function) (\w+))/gm;
const folder = new URL('commonjs/', import.meta.url);

/** @param {string} source A module that imports nothing, and exports only classes and functions. */
function toCommonJs(source) {
  const body = source.replace(EXPORT, '$1');
  const unknown = body.match(/^(import|export)\b.*/m);
  if (unknown) throw new Error(`cannot convert "${unknown[0]}" of hongbao.js to CommonJS: extend commonjs.js`);
  const assignments = [...source.matchAll(EXPORT)].map(([, , name]) => `exports.${name} = ${name};\n`);
  return `// Generated from hongbao.js.\n'use strict';\n\n${body}\n${assignments.join('')}`;
}

function write() {
  const script = toCommonJs(readFileSync(new URL('hongbao.js', import.meta.url), 'utf8'));
  mkdirSync(folder);
  writeFileSync(new URL('index.js', folder), script);
  writeFileSync(new URL('package.json', folder), '{ "type": "commonjs" }\n');
  copyFileSync(new URL('hongbao.d.ts', import.meta.url), new URL('index.d.ts', folder));
}

rmSync(folder, { recursive: true, force: true });
if (!process.argv.includes('--remove')) write();
