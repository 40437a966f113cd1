// This avoids the lib esnext.disposable, which breaks the declarations of the official client.
declare global {
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

/** All options except `timeout` correspond to flags of `eventstore dev`. */
export interface Options {
  /** The number of nodes. The default is a single server. */
  cluster?: number;
  /** Enables {@link Server.fault}. */
  faults?: boolean;
  /** Enables TLS and users, with a generated certificate. */
  tls?: boolean;
  /** The server version to emulate, such as "23.10". The default is the latest. */
  dialect?: string;
  /** A directory for the data. By default it is in memory. */
  db?: string;
  /** The port for gRPC and HTTP. The default is a free port. */
  port?: number;
  /** The port of the fault routes. The default is a free port. */
  faultsPort?: number;
  /** Writes the server's log to standard error. The default is "off". */
  log?: "text" | "json" | "off";
  /** The startup timeout in milliseconds. The default is 60,000. */
  timeout?: number;
}

/** The state of the server after a fault. */
export interface State {
  connectionString: string;
  /** The ID of the leader, or null if there is none. */
  leader: number | null;
  nodes: { id: number; address: string; running: boolean; paused: boolean; isolated: boolean }[];
}

export interface Server {
  /** The connection string for a client, such as `kurrentdb://127.0.0.1:40123?tls=false`. */
  readonly connectionString: string;
  /** The base URL of the fault routes, if the `faults` option is set. */
  readonly faultsUrl: string | undefined;
  /**
   * Calls a fault route, such as "/nodes/leader/kill", and resolves when the fault is in effect. The route "/" only
   * returns the state. Rejects with the server's message, or after two minutes without a reply.
   */
  fault(route: string): Promise<State>;
  /** Stops the server and waits until it has exited. It is safe to call more than once. */
  stop(): Promise<void>;
  /** Stops the server at the end of the block of an `await using` declaration. */
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Starts a server and resolves when it is ready. Rejects with the program's message if the start fails. The server
 * exits with this process at the latest, and does not keep it alive.
 */
export function start(options?: Options): Promise<Server>;
