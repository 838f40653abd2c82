import ArgumentParser
import Glibc
import StreamDiffCore

struct FleetCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "fleet",
    abstract: "Runs many peers against five replicas, and checks every acknowledged write.",
    discussion: """
      Each peer connects once, evenly spread over the run, with a round-trip time of 2 to 20 ms. It pushes one key, \
      pulls a small keyspace, or (1 %) sends a fuzzed handshake. 0.3 % of the peers are partitioned for 30 s every \
      2 minutes. A replica loses power every 30 s, a follower and the leader in turn. A reconnect storm follows the \
      first crash of a leader. Virtual time counts networks and disks, but not processors.

      Exits with 3 if a check fails.
      """)

  @Option(help: "The number of peers.") var peers = 1000
  @Option(help: "Virtual seconds over which they connect.") var seconds = 240
  @Option(help: "Percentage of peers that push.") var writers = 10
  @Option(help: "Percentage of peers that also connect within 100 ms of the leader's crash.") var storm = 5
  @Option(help: "Seconds after which an unused session expires.") var sessionLifetime = 60
  @Option(help: "Determines the run.") var seed: UInt64 = 0
  @Flag(help: "For comparison: servers never ask clients to delay their retries.") var noPushback = false
  @Flag(help: "Print one JSON object.") var json = false
  @Flag(help: "Test the check: servers acknowledge every tenth write without proposing it.") var loseWrites =
    false

  func validate() throws {
    let ranges = [
      ("peers", peers, 1...100_000_000), ("seconds", seconds, 61...86_400), ("writers", writers, 0...100),
      ("storm", storm, 0...100), ("session-lifetime", sessionLifetime, 1...86_400),
    ]
    for (name, value, range) in ranges where !range.contains(value) {
      throw ValidationError("--\(name) takes \(range.lowerBound) to \(range.upperBound)")
    }
  }

  func run() throws {
    let figures: [(name: String, value: String)]
    do { figures = try Fleet(self).run().figures } catch {
      print("seed \(seed), \(peers) peers: \(error)")
      throw ExitCode(3)
    }
    let all = [(name: "peers", value: "\(peers)")] + figures
    if json { return print("{" + all.map { "\"\($0.name)\":\($0.value)" }.joined(separator: ",") + "}") }
    for (name, value) in all { print(name + String(repeating: " ", count: max(1, 28 - name.count)) + value) }
  }
}

/// What a fleet measures.
struct FleetReport {
  enum Counter: String, CaseIterable {
    case pushes, pulls, failed, attempts, crashes
    case acknowledged = "writes_acknowledged"
    case verified = "writes_verified"
    case pulledChanges = "changes_pulled"
    case fuzzed = "handshakes_fuzzed"
    case rejected = "handshakes_rejected"
    case partitioned = "attempts_partitioned"
    case full = "attempts_over_limit"
    case evicted = "idle_transfers_evicted"
    case storm = "storm_peers"
    case peakAttempts = "peak_attempts_per_second"
    case peakPeers = "peak_active_peers"
    case peakSessions = "peak_session_records"
    case peakLog = "peak_log_bytes"
  }

  private var counts: [Counter: Int] = [:]
  /// From the proposal of a write until it is applied.
  var commits: [Duration] = []
  /// From a peer's first attempt until its success.
  var syncs: [Duration] = []
  /// From the leader's crash until the last peer of the storm has succeeded or given up.
  var storm = Duration.zero
  var digest = ""

  subscript(counter: Counter) -> Int {
    get { counts[counter] ?? 0 }
    set { counts[counter] = newValue }
  }

  mutating func raise(_ counter: Counter, to value: Int) { self[counter] = max(self[counter], value) }

  /// Values are in JSON syntax.
  var figures: [(name: String, value: String)] {
    var usage = rusage()
    getrusage(RUSAGE_SELF.rawValue, &usage)
    let failureRate = Double(self[.failed]) / Double(max(1, self[.failed] + syncs.count))
    let derived = [
      ("failure_rate", "\(failureRate)"), ("commit_p50_ms", Self.percentile(50, of: commits)),
      ("commit_p99_ms", Self.percentile(99, of: commits)), ("sync_p99_ms", Self.percentile(99, of: syncs)),
      ("storm_ms", Self.milliseconds(storm)), ("peak_memory_bytes", "\(usage.ru_maxrss * 1024)"),
      ("cpu_seconds", "\(Double(clock()) / 1e6)"), ("digest", "\"\(digest)\""),
    ]
    return Counter.allCases.map { ($0.rawValue, "\(self[$0])") } + derived
  }

  private static func percentile(_ percent: Int, of values: [Duration]) -> String {
    values.isEmpty ? "null" : milliseconds(values.sorted()[values.count * percent / 100])
  }

  private static func milliseconds(_ time: Duration) -> String { "\((time.seconds * 1e5).rounded() / 100)" }
}
