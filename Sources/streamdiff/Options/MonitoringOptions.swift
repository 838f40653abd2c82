import ArgumentParser
import Logging
import StreamDiffService
import Synchronization

/// The options of `serve` for its HTTP port and its log.
struct MonitoringOptions: ParsableArguments {
  enum LogFormat: String, ExpressibleByArgument, CaseIterable { case text, json }

  @Option(
    help: ArgumentHelp(
      """
      Serve a status page, /metrics, /livez and /readyz on this address. Beyond loopback, the page and the metrics need \
      TLS and the role reader, or --insecure.
      """, valueName: "host:port"), transform: Self.address)
  var http: ServerAddress?

  @Option(
    help: ArgumentHelp("Least severe level to log: \(Self.levels).", valueName: "level"),
    transform: Self.level)
  var logLevel = Logger.Level.info

  @Option(help: ArgumentHelp("Format of the log on standard error.", valueName: "format"))
  var log = LogFormat.text

  private static let levels = Logger.Level.allCases.map(\.rawValue).joined(separator: ", ")

  private static func address(_ text: String) throws -> ServerAddress {
    // The default port of an address is that of gRPC.
    guard let address = ServerAddress(text), text.hasSuffix(":\(address.port)") else {
      throw ValidationError("give a host and a port, such as 127.0.0.1:7480 or [::1]:7480")
    }
    return address
  }

  private static func level(_ text: String) throws -> Logger.Level {
    let name = text.lowercased()
    guard let level = Logger.Level(rawValue: name == "warn" ? "warning" : name) else {
      throw ValidationError("choose one of \(levels)")
    }
    return level
  }

  /// Sets up the log of the process. Call it once.
  func startLogging() -> Logger {
    LoggingSystem.bootstrap { [log, logLevel] label in
      var handler: any LogHandler =
        log == .json ? JSONLogHandler(label: label) : StreamLogHandler.standardError(label: label)
      handler.logLevel = logLevel
      return handler
    }
    Output.complainsInJSON.store(log == .json, ordering: .relaxed)
    return Logger(label: "streamdiff")
  }
}
