// The npm packages that the guide lists as tested. The functions of this file run inside the script.
const assert = require("node:assert/strict");
const { generateKeyPairSync, sign } = require("node:crypto");
const { ZONES, below, call, changes, many, pick } = require("./generate.js");

exports.top = `
import { DateTime } from "luxon";
import { addDays, format, startOfDay } from "date-fns";
import { TZDate, tzName } from "@date-fns/tz";
import { formatInTimeZone, fromZonedTime } from "date-fns-tz";
import dayjs from "dayjs";
import utc from "dayjs/plugin/utc";
import timezone from "dayjs/plugin/timezone";
import * as jose from "jose";
import { AwsV4Signer } from "aws4fetch";
import { parse } from "csv-parse/sync";
import { z } from "zod";
// luxon and dayjs resolve an ambiguous time with today's offset, which depends on the version of the zone database.
Date.now = () => 1.7e12;
globalThis.Date = new Proxy(Date, { construct: (type, given) => new type(...(given.length ? given : [Date.now()])) });
dayjs.extend(utc).extend(timezone);
Object.assign(globalThis, { DateTime, addDays, format, startOfDay, TZDate, tzName, formatInTimeZone, fromZonedTime, dayjs, jose, AwsV4Signer, parse, z });`;

const guide = require("node:fs").readFileSync(`${__dirname}/../../../../docs/guides/functions-javascript.md`, "utf8");
for (const [, name] of exports.top.matchAll(/from "((?:@.*\/)?[^/"]+)/g)) {
  assert(guide.includes(`\`${name}`), `the guide does not list ${name}`);
}

function dates(time, zone) {
  const luxon = DateTime.fromMillis(time, { zone });
  // Just before a change, this local time is missing or ambiguous.
  const local = new Date(time + (luxon.offset + 15) * 6e4).toISOString().slice(0, 19);
  const date = new TZDate(time, zone);
  return [
    [luxon, luxon.plus({ days: 1 }), luxon.startOf("day"), luxon.isInDST, luxon.isWeekend, DateTime.fromISO(local, { zone })],
    [luxon.toFormat("ccc d LLLL kkkk-WW h:mm a ZZZZ"), luxon.toLocaleString(DateTime.DATETIME_HUGE), luxon.setLocale("de").toFormat("cccc, d. MMMM")],
    [date, addDays(date, 1), startOfDay(date), format(date, "PPpp xxx"), tzName(zone, date)],
    [formatInTimeZone(time, zone, "yyyy-MM-dd HH:mm zzz"), fromZonedTime(local, zone)],
    [dayjs(time).tz(zone).format(), dayjs(time).tz(zone).startOf("day"), dayjs.tz(local, zone)],
  ];
}

async function secrets(sub, time) {
  const key = new TextEncoder().encode(String(time).padEnd(32, "k"));
  const token = await new jose.SignJWT({ sub }).setProtectedHeader({ alg: "HS256" }).setIssuedAt(new Date(time)).sign(key);
  const sealed = await new jose.EncryptJWT({ sub }).setProtectedHeader({ alg: "dir", enc: "A256GCM" }).setInitializationVector(key.slice(0, 12)).encrypt(key);
  const datetime = new Date(time).toISOString().replace(/[:-]|\.\d+/g, "");
  const request = { url: `http://localhost/a b?q=${sub}`, body: sub, service: "sqs", region: "eu-west-1", accessKeyId: "id", secretAccessKey: sub, datetime };
  return [token, await jose.jwtVerify(token, key), sealed, await jose.jwtDecrypt(sealed, key), [...(await new AwsV4Signer(request).sign()).headers]];
}

async function verified(token, jwk, alg) {
  const key = await jose.importJWK(jwk, alg);
  return [await jose.jwtVerify(token, key), await jose.jwtVerify(token.replace(/\..*\./, ".e30."), key).catch((error) => error.code)];
}

function signed([alg, type, options]) {
  const { publicKey, privateKey } = generateKeyPairSync(type, options);
  const content = [{ alg }, { sub: "ada" }].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const signature = sign("sha256", Buffer.from(content), { key: privateKey, dsaEncoding: "ieee-p1363" });
  return call(verified, `${content}.${signature.toString("base64url")}`, publicKey.export({ format: "jwk" }), alg);
}

function rows(csv) {
  const schema = z.object({ name: z.string().min(4), mail: z.email(), at: z.coerce.date(), amount: z.coerce.number().int() });
  return parse(csv, { columns: true, bom: true }).map((row) => schema.safeParse(row)).map(({ data, error }) => data ?? error.issues);
}

const name = () => pick("Ada", 'Zoë, "the" second', "two\nlines 😀");
const line = () => [`"${name().replaceAll('"', '""')}"`, pick("a@example.com", "b@example.com", "a@"), `2026-07-${10 + below(25)} 23:30:00-07`, below(99) / pick(1, 1, 2)];
const around = (zone) => [2011, 2024, ...many(1, () => 1980 + below(45))].flatMap((year) => [Date.UTC(year), ...changes(zone, year)]);

exports.equal = [
  ...ZONES.flatMap((zone) => around(zone).flatMap((time) => [-1, 0, below(1728e5) - 864e5].map((ms) => call(dates, time + ms, zone)))),
  ...many(10, () => call(secrets, name(), below(2e12))),
  ...[["RS256", "rsa", { modulusLength: 2048 }], ["ES256", "ec", { namedCurve: "P-256" }]].map(signed),
  ...many(20, () => call(rows, `\ufeffname,mail,at,amount\r\n${line()}\r\n${line()}`)),
  'DateTime.fromMillis(0, { zone: "Mars/Olympus" }).invalidReason',
];

exports.refused = [
  ...['new TZDate(0, "Mars/Olympus")', 'DateTime.fromISO("never")', 'dayjs("never")'].map((code) => [code, "an invalid date"]),
  ['DateTime.fromMillis(0).setLocale("ja").toFormat("MMMM")', 'the locale "ja"'],
];
