/** Turns the text of a User-Agent header into a row with its browser and operating system. */
import Bowser from "bowser";

export function process(record, out) {
  if (!record.value?.length) return;
  const { browser, os } = Bowser.parse(record.text());
  out.json({ browser: browser.name, os: os.name });
}
