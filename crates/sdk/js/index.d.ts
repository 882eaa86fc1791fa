/** SDK for Millstream functions in JavaScript and TypeScript. */

/** Text (encoded as UTF-8), bytes, or null. */
export type Content = string | Uint8Array | null;

/** One record of a batch. A record that the function retains holds the memory of its whole batch. */
export interface Record {
  /** Index of the record in the batch. */
  readonly index: number;
  /** Offset in the partition. */
  readonly offset: bigint;
  /** Timestamp in milliseconds since the Unix epoch. */
  readonly timestamp: number;
  /** Key, or null. */
  readonly key: Uint8Array | null;
  /** Value, or null for a tombstone. */
  readonly value: Uint8Array | null;
  /** Returns the key as text. Throws if it is not UTF-8. */
  keyText(): string | null;
  /** Returns the value as text. Throws if it is null or not UTF-8. */
  text(): string;
  /** Parses the value as JSON. Integers beyond `Number.MAX_SAFE_INTEGER` become bigints. Throws if it is not valid JSON. */
  json(): any;
  /** Returns the headers in order. Names may be repeated. */
  headers(): [string, Uint8Array | null][];
}

/** An output record. Key, value, headers and timestamp are copied from the input if they are omitted. */
export interface Row {
  /** Index of the output topic, starting at 0. */
  topic?: number;
  key?: Content;
  value?: Content;
  headers?: Iterable<[string, Content]>;
  /** Timestamp in milliseconds since the Unix epoch. */
  timestamp?: number | bigint | Date;
}

/** Output of a function for one record. Each call writes one record, in the order of the calls. Without output, the record is dropped. */
export interface Output {
  /** Forwards the record unchanged to the output topic with this index (0 by default). */
  keep(topic?: number): void;
  /** Forwards the record with a new value to the first output topic. */
  value(value: Content): void;
  /** Forwards the record with `value` as JSON to the first output topic. A bigint becomes a JSON number. */
  json(value: unknown): void;
  /** Writes a record. Can be called several times. */
  row(row: Row): void;
  /** Reports that the record cannot be processed, and why, like an exception. Its previous output is discarded. */
  fail(message: string): void;
}

/** Exports of a function's module. */
export interface FunctionModule {
  /** Receives the settings of the deployment. Throw an error to refuse them. */
  configure?(settings: any): void | Promise<void>;
  /**
   * Processes one record and writes the output to `out`. Throw an error if the record cannot be processed. A return value is
   * not an output. The function may be async if it only waits for its own promises.
   */
  process(record: Record, out: Output): void | Promise<void>;
}

/** Writes a line to the function's log. */
export function log(level: "debug" | "info" | "warn" | "error", message: unknown): void;

/** Creates the exports of the component for the function whose module `load` returns. The build calls it. */
export function component(load: () => FunctionModule): { configure(settings: string): void; process(batch: Uint8Array): void };
