import StreamDiffCore
import Testing

@Suite struct BlobPolicyTests {
  /// Files of 64 MiB with the given MiB of garbage. Returns the file numbers of each step.
  private func steps(_ garbage: [UInt64], isThorough: Bool = false, tables: UInt64 = 1) -> [[UInt64]] {
    let files = garbage.enumerated().map { BlobFile(number: UInt64($0), bytes: 64 << 20, garbage: $1 << 20) }
    return BlobPolicy(isThorough: isThorough, stepBytes: 100 << 20).steps(
      for: files, tableBytes: tables << 20
    )
    .map { $0.map(\.number) }
  }

  @Test func filesWithoutGarbageStay() {
    #expect(steps([0, 0, 0], isThorough: true).isEmpty)
    #expect(steps([60, 60, 0, 0]) == [[0, 1]])
  }

  @Test func littleGarbageWaitsUntilSpaceIsShort() {
    #expect(steps([6, 6]).isEmpty)
    #expect(steps([6, 6], isThorough: true) == [[0], [1]])
  }

  @Test func olderFilesAndTablesCountAsCost() {
    #expect(steps([0, 0, 60]) == [[0], [1, 2]])
    #expect(steps([0, 0, 0, 0, 60]).isEmpty)
    #expect(steps([60], tables: 1000).isEmpty)
  }
}
