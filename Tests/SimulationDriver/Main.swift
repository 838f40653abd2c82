import ArgumentParser
import CJemalloc  // as the server: a run takes a third less time than with glibc's allocator
import Glibc
import Simulator

@main struct Simulate: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "simulate", abstract: "Runs replicas on virtual time, with the code that serves.",
    subcommands: [
      Histories.self, Groups.self, Versions.self, Packs.self, PackedVersions.self, Expiry.self,
      Linearizable.self, Quorum.self,
      Speed.self,
    ]
      + fleet)

  // tools/bench mutations builds this program without the server's modules.
  #if canImport(StreamDiffService)
    private static let fleet: [any ParsableCommand.Type] = [FleetCommand.self]
  #else
    private static let fleet: [any ParsableCommand.Type] = []
  #endif
}

struct Histories: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs histories of crashes, one for each seed, and prints the digest of all that happened.")

  @Option(help: "The first seed.") var first: UInt64 = 0
  @Option(help: "The number of seeds.") var seeds: UInt64 = 1000
  @Option(help: "Processes in one history.") var lives = 5
  @Flag(help: "Also push pieces, and collect their packs.") var packs = false
  @Flag(help: "Print the digest of each seed.") var each = false

  func run() throws {
    var all = RunDigest()
    var (acknowledged, truncations) = (0, 0)
    for number in first..<first + seeds {
      var history = ReplicaHistory(seed: Seed(number), usesPacks: packs)
      do { try history.run(lives: lives) } catch {
        print("seed \(number): \(error)")
        throw ExitCode(3)
      }
      if each { print("seed \(number): \(history.digest)") }
      all.fold(history.digest)
      acknowledged += history.acknowledged
      truncations += history.truncations
    }
    print(
      "\(seeds) histories, \(acknowledged) writes acknowledged, \(truncations) ends of logs replaced: \(all)")
  }
}

struct Groups: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs groups with all faults, one for each seed, and prints the digest of all that happened.")

  @Option(help: "The first seed.") var first: UInt64 = 0
  @Option(help: "The number of seeds.") var seeds: UInt64 = 200
  @Option(help: "Replicas in a group; 0 takes 3 and 5 in turn.") var replicas = 0
  @Option(help: "Virtual seconds of each run.") var seconds = 60
  @Flag(help: "Print the digest of each seed.") var each = false
  @Flag(help: "Let members come and go in all groups, and not in three of sixteen.") var changes = false

  /// In so many seeds, everything happens that is counted.
  private static let enough = 200

  func run() throws {
    var (all, counts, time) = (RunDigest(), [GroupEvent: Int](), Duration.zero)
    var (acknowledged, unknown, reads) = (0, 0, 0)
    let start = Speed.processorSeconds
    for number in first..<first + seeds {
      let isChanging = changes || number % 16 < 3
      let size = replicas > 0 ? replicas : isChanging ? 1 + Int(number / 16 % 5) : number % 2 == 0 ? 3 : 5
      do {
        var group = try VirtualGroup(replicas: size, spares: isChanging ? 7 - size : 0, seed: Seed(number))
        try group.run(for: .seconds(seconds))
        if each { print("seed \(number): \(group.digest)") }
        all.fold(group.digest)
        counts.merge(group.counts, uniquingKeysWith: +)
        acknowledged += group.acknowledged
        unknown += group.unknown
        reads += group.reads
        time += group.time
      } catch {
        print("seed \(number), \(size) replicas: \(error)")
        throw ExitCode(3)
      }
    }
    let spent = Speed.processorSeconds - start
    for event in GroupEvent.allCases { print("\(counts[event] ?? 0) × \(event.rawValue)") }
    print("\(acknowledged) writes acknowledged, \(unknown) of unknown result, \(reads) reads")
    print(
      "\(seeds) groups, \(Int(Double(time.components.seconds) / spent)) virtual seconds in a second of CPU, "
        + "\(Int(Double(seeds) / spent * 3600)) seeds an hour: \(all)")
    let missing = GroupEvent.allCases.filter { counts[$0] == nil }
    if seeds >= Self.enough, !changes, !missing.isEmpty {
      print("never happened: " + missing.map(\.rawValue).joined(separator: ", "))
      throw ExitCode(3)
    }
  }
}

struct Linearizable: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Checks lines of KEY r|w VALUE|- BEGIN END|? on standard input; times in microseconds.")

  func run() throws {
    var histories: [Substring: KeyHistory] = [:]
    while let line = readLine() {
      let fields = line.split(separator: " ")
      guard fields.count == 5, let begin = Int64(fields[3]) else {
        throw ValidationError("a bad line: \(line)")
      }
      let call = KeyHistory.Call(
        Int(fields[2]), isRead: fields[1] == "r", begin: .microseconds(begin),
        end: Int64(fields[4]).map { .microseconds($0) })
      histories[fields[0], default: KeyHistory()].calls.append(call)
    }
    for (key, history) in histories.sorted(by: { $0.key < $1.key }) where !history.isLinearizable {
      print("no order explains what clients saw of key \(key)")
      throw ExitCode(3)
    }
    print("\(histories.count) keys are linearizable")
  }
}

struct Speed: ParsableCommand {
  static let configuration = CommandConfiguration(abstract: "Measures what virtual time costs.")

  @Option(help: "Puts in a virtual second.") var writes = 10
  @Option(help: "Virtual seconds.") var seconds = 2000

  func run() throws {
    var run = try SteadyWrites(seed: Seed(1), rate: writes)
    _ = try run.run(for: .seconds(1))
    let start = Self.processorSeconds
    let applied = try run.run(for: .seconds(seconds))
    let spent = Self.processorSeconds - start
    let each = spent * 1e6 / Double(writes * seconds)
    print(
      "\(writes) puts a second: \(Int(Double(seconds) / spent)) virtual seconds in a second of CPU, "
        + "\(Int(each.rounded())) µs a put, \(applied) entries applied")
  }

  fileprivate static var processorSeconds: Double {
    var time = timespec()
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
  }
}
