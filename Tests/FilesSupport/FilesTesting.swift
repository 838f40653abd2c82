import Foundation
import StreamDiffCore
import StreamDiffSession

/// Avoids the name `Operation`, which Foundation has too.
typealias KeyOperation = StreamDiffCore.Operation

/// A temporary directory that is removed with its owner.
final class ScratchDirectory: Sendable {
  let path: String

  init() throws {
    path = NSTemporaryDirectory() + "streamdiff-files-\(UUID().uuidString)"
    try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
  }

  deinit {
    _ = try? FileManager.default.removeItem(atPath: path)
  }

  func sub(_ name: String) -> String { "\(path)/\(name)" }
}

/// Gives `sink` the content of `source`: compares all their records, without a session or a connection.
///
/// - Parameter limit: breaks off after so many operations, as a lost connection would.
/// - Returns: the number of operations.
@discardableResult
func transfer(
  _ source: some SyncSource, into sink: some SyncSink, limit: Int = .max
) async throws -> Int {
  let sinkRecords = try records(of: try await sink.content())
  let sourceRecords = try records(of: source)
  let old = Dictionary(uniqueKeysWithValues: sinkRecords.map { ($0.key, $0.digest) })
  let new = Set(sourceRecords.map(\.key))
  let puts = sourceRecords.filter { old[$0.key] != $0.digest }.map(\.key)
  var operations: [KeyOperation] = []
  try source.readValues(of: puts) { index, value in
    operations.append(
      KeyOperation(key: puts[index], change: .put(value: value.withUnsafeBytes { Array($0) })))
  }
  let deletions = sinkRecords.map(\.key).filter { !new.contains($0) }.map {
    KeyOperation(key: $0, change: .delete)
  }
  operations += deletions
  operations.sort { $0.key.lexicographicallyPrecedes($1.key) }
  operations = Array(operations.prefix(limit))
  try await apply(operations, to: sink)
  if limit == .max { _ = try await sink.seal() }
  return operations.count
}

/// Applies operations to a sink, by default in runs of seven, and waits until it has carried them out.
func apply(_ operations: [KeyOperation], to sink: some SyncSink, runsOf count: Int = 7) async throws {
  let results = AsyncCondition<[Result<AppliedRun, any Error>]>([])
  let starts = Array(stride(from: 0, to: operations.count, by: count))
  for start in starts {
    let batch = Array(operations[start...].prefix(count))
    let run = OperationRun(firstOrdinal: Ordinal(UInt64(start) + 1), operations: try EncodedOperations(batch))
    try await sink.apply(run) { result in results.update { $0.append(result) } }
  }
  for result in await results.wait({ $0.count == starts.count ? $0 : nil }) { _ = try result.get() }
}

func records(of content: any SyncContent) throws -> [DigestRecord] {
  var records: [DigestRecord] = []
  try content.readRecords(from: [], to: nil, limit: .max, into: &records)
  return records
}

/// Operations as a peer may send them, encoded by hand as DirectoryRecord and DirectoryKey specify.
enum PeerOperation {
  static func file(_ pieces: [[UInt8]], size: Int? = nil, mode: UInt16 = 0o644) -> [UInt8] {
    var record: [UInt8] = [1, 1, 0, UInt8(truncatingIfNeeded: mode), UInt8(mode >> 8), 0]
    let size = size ?? pieces.reduce(0) { $0 + $1.count }
    withUnsafeBytes(of: UInt64(size).littleEndian) { record += $0 }
    withUnsafeBytes(of: UInt32(pieces.count).littleEndian) { record += $0 }
    for piece in pieces {
      record += SHA256.digest(piece).bytes
      withUnsafeBytes(of: UInt32(piece.count).littleEndian) { record += $0 }
    }
    return record
  }

  static func link(_ target: String) -> [UInt8] {
    [1, 3, 0, 0xff, 0x01, UInt8(target.utf8.count), 0] + target.utf8
  }

  static let directory: [UInt8] = [1, 2, 0, 0xed, 0x01]

  static func put(_ path: String, _ record: [UInt8]) -> KeyOperation {
    KeyOperation(key: Array(path.utf8) + [0], change: .put(value: record))
  }

  static func piece(_ path: String, _ bytes: [UInt8], named: [UInt8]? = nil) -> KeyOperation {
    KeyOperation(
      key: Array(path.utf8) + [0, 2] + SHA256.digest(named ?? bytes).bytes, change: .put(value: bytes))
  }

  static let content: [UInt8] = Array("content".utf8)
}
