import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// Exit codes of all commands.
enum Exit {
  static let failed = ExitCode(1)
  /// Done, except for the entries that were listed.
  static let partial = ExitCode(2)
  static let verification = ExitCode(3)
  static let unreachable = ExitCode(4)
  static let refused = ExitCode(5)

  /// For `--help`.
  static let table = """
    Exit codes: 0 done, 1 failed, 2 done except for the entries listed, 3 verification failed, 4 unreachable or \
    outcome unknown, 5 refused (permissions, limits), 64 wrong usage; 130 after SIGINT, 143 after SIGTERM, \
    141 when standard output is closed.
    """

  /// Reports a write that failed. With `--json`, an unknown outcome is printed as a result too.
  static func because(of error: any Error, on connection: Connection? = nil, json: Bool) -> ExitCode {
    if json, let failure = error as? ClientFailure, failure.kind == .unknown {
      Output.print(JSON.object([("outcome", "unknown"), ("reason", .string(failure.detail))]).text)
    }
    return because(of: error, on: connection)
  }

  /// Prints the reason on standard error.
  /// - Returns: the exit code for it.
  static func because(of error: any Error, on connection: Connection? = nil, adding hint: String = "")
    -> ExitCode
  {
    if let code = error as? ExitCode { return code }
    let failure = ClientFailure(error)
    let detail = connection?.worded(failure.detail) ?? failure.detail
    Output.complain(detail + advice(for: failure, on: connection) + hint)
    return code(of: failure)
  }

  /// Explains a failure that a default causes. Servers and the library do not know the flags that override it.
  static func advice(for failure: ClientFailure, on connection: Connection?) -> String {
    let isVerb = connection?.isForVerb == true
    let takesName = ["version", "rollout"].contains(CommandLine.arguments.dropFirst().first)
    let release = takesName ? "; for a release, --in NAME is enough" : ""
    if failure.needsOperator, connection?.token != nil {
      return "; a token from `streamdiff invite --operator` has that role"
    }
    let lacksContent = failure.missingKeyspace == .default || failure.isNotVersioned
    if lacksContent, let connection, connection.keyspace?.isNamed == false {
      if failure.detail.hasSuffix(StreamDiffClient.noKeyspaceHint) {
        return "; `streamdiff publish`, `push` or `put` creates one"
      }
      return
        "; pass --keyspace with a name that `\(connection.hint(verb: ["ls", "--keyspaces"]))` lists\(release)"
    }
    let offer = "; pass --login to use your saved token\(isVerb ? "" : release)"
    if connection?.token == nil, findsNoLocalServer(failure, on: connection) {
      if isVerb, !TokenInput.hasLogin {
        return
          "; give a token from `streamdiff init` or `invite` to `streamdiff login`, or start `streamdiff serve`"
      }
      guard TokenInput.hasLogin else { return "; start `streamdiff serve`, or pass --server" }
      return offer
    }
    let hasCredentials = connection?.token != nil || connection?.isEncrypted != false
    return failure.unreachedServer != nil && !hasCredentials && TokenInput.hasLogin ? offer : ""
  }

  private static func findsNoLocalServer(_ failure: ClientFailure, on connection: Connection?) -> Bool {
    let local = ServerAddress(host: "127.0.0.1", port: ServerAddress.defaultPort)
    if failure.isTransient, failure.unreachedServer == local { return true }
    // A wait, and a reader of a snapshot, connect with their first call.
    return TokenInput.hasLogin && connection?.addresses == [local] && failure.kind == .unreachable
      && failure.detail.hasSuffix(String(cString: strerror(ECONNREFUSED)))
  }

  static func code(of failure: ClientFailure) -> ExitCode {
    switch failure.kind {
    case .failed: failed
    case .verification: verification
    case .unreachable, .unknown: unreachable
    case .refused: refused
    }
  }
}
