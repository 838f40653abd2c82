/// A parser of bytes from outside, as a function that takes any bytes.
///
/// A typed error of the parser is a valid result. A trap, a hang, growth or a broken law is not: a message must be the
/// same when it is encoded again, for example.
public struct EntryPoint: Sendable {
  public let name: String
  /// The structure of the bytes, for the mutator.
  public let shape: Shape
  /// The longest input that is tried.
  public let maximumBytes: Int
  /// Words of the format, which the mutator inserts.
  public let dictionary: [[UInt8]]
  /// The time of an execution, as a multiple of the usual one: some write files or wait for threads.
  public let cost: Int
  private let makeSeeds: @Sendable () -> [[UInt8]]
  private let body: @Sendable ([UInt8], inout Observation) throws -> Void

  init(
    _ name: String, shape: Shape = .bytes, maximumBytes: Int = 4096, dictionary: [[UInt8]] = [],
    cost: Int = 1,
    seeds: @escaping @Sendable () -> [[UInt8]],
    _ body: @escaping @Sendable (_ input: [UInt8], _ seen: inout Observation) throws -> Void
  ) {
    self.name = name
    self.shape = shape
    self.maximumBytes = maximumBytes
    (self.dictionary, self.cost) = (dictionary, cost)
    makeSeeds = seeds
    self.body = body
  }

  /// Valid inputs: the same at every call.
  public func seeds() -> [[UInt8]] { makeSeeds() }

  /// Runs one input.
  /// - Returns: a hash of the parser's behaviour: an input with a new one is worth keeping.
  /// - Throws: `LawBroken` alone.
  public func run(_ input: [UInt8]) throws(LawBroken) -> UInt64 {
    var seen = Observation()
    do {
      try body(input, &seen)
    } catch let broken as LawBroken {
      throw broken
    } catch {
      seen.note("\(error)")
    }
    return seen.hash
  }
}

/// Thrown when a parser does with some input what it must never do.
public struct LawBroken: Error, CustomStringConvertible {
  public let description: String
  init(_ description: String) { self.description = description }
}

func require(_ law: Bool, _ words: @autoclosure () -> String) throws(LawBroken) {
  guard law else { throw LawBroken(words()) }
}

/// Hashes the behaviour of an execution: kinds of results, and counts by their magnitude.
public struct Observation {
  private(set) var hash: UInt64 = 0xcbf2_9ce4_8422_2325

  /// Skips digits, which differ between inputs and not between behaviours.
  mutating func note(_ words: String) {
    for byte in words.utf8 where !(UInt8(ascii: "0")...UInt8(ascii: "9") ~= byte) { mix(UInt64(byte)) }
    mix(0xff)
  }

  /// - Parameter count: not negative.
  mutating func note(count: Int) { mix(UInt64(Int.bitWidth - count.leadingZeroBitCount)) }

  private mutating func mix(_ value: UInt64) { hash = (hash ^ value) &* 0x0000_0100_0000_01b3 }
}

/// Every entry point of the program; `all` keep nothing from one execution to the next.
public enum EntryPoints {
  public static let all: [EntryPoint] =
    core + selection + chunks + sync + wire + http2 + storage + state + entryFiles + unfinishedFiles + service
    + exports + adapters + tuning + access + tracing + rootPatches + signatureBases + deflate
    + repositoryFormat
    + taggedBackups
    + objectStores + releaseFiles
    + [
      rocksDBRecord, rocksDBBatch, rocksDBFile, storeCredentials, keyPattern, remotes, clusterNodes,
      peerChunks, serviceUnit,
    ]

  public static func named(_ name: String) -> EntryPoint? { (all + live).first { $0.name == name } }
}
