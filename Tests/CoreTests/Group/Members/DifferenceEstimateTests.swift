import StreamDiffCore
import Testing

@Suite("What a member receives instead of the log")
struct DifferenceEstimateTests {
  private static func put(_ key: Int, _ bytes: Int) throws -> Command {
    var operations: [UInt8] = []
    let key = Array("key\(key)".utf8)
    try OperationEncoding.append(
      put: key, expecting: .any, value: Array(repeating: 7, count: bytes), to: &operations)
    return .operations(
      OperationBatch(keyspace: .default, kind: .plain, operations: try EncodedOperations(operations)))
  }

  @Test("each key counts once, with its last value", arguments: [1, 100, 4000, 50_000])
  func distinct(keys: Int) throws {
    var (estimate, logBytes) = (DifferenceEstimate(), 0)
    for round in 1...(keys > 10_000 ? 2 : 5) {
      for key in 0..<keys {
        let command = try Self.put(key, 50 * round)
        logBytes += command.encode().count
        estimate.add(command)
      }
    }
    let values = keys * 50 * (keys > 10_000 ? 2 : 5)
    #expect(estimate.bytes > UInt64(values))
    #expect(Double(estimate.bytes) < 1.1 * Double(values + keys * 210) + 65_536)
  }

  @Test("atomic pushes of one key all count, since the history keeps their values")
  func drafts() throws {
    var estimate = DifferenceEstimate()
    var batch = try #require(try Self.put(1, 100_000).batch)
    for push in 1...10 {
      batch.fence = LogIndex(UInt64(push))
      estimate.add(.draft(batch))
    }
    #expect(!estimate.isCheaper(than: 1_000_000))
  }

  @Test("hot keys are cheaper to compare than to log, and new ones are not")
  func choice() throws {
    var (hot, new, logBytes) = (DifferenceEstimate(), DifferenceEstimate(), UInt64(0))
    for number in 0..<20_000 {
      let command = try Self.put(number % 100, 1000)
      logBytes += UInt64(command.encode().count)
      hot.add(command)
      new.add(try Self.put(number, 1000))
    }
    #expect(hot.isCheaper(than: logBytes))
    #expect(!new.isCheaper(than: logBytes))
  }
}
