import StreamDiffCore
import Testing
import StreamDiffDeploy

private func content(_ number: UInt8) -> ReleasedContent {
  ReleasedContent(version: UInt64(number), root: SHA256.digest([number]))
}

@Suite struct DeathRecordTests {
  private var record = DeathRecord()
  private var host = DeathRecord.Host(boot: 7, memoryKills: 0)

  private var failure: MachineReport.Failure? { record.failure(memoryBytes: 256 << 20) }

  /// Each process knows only the stored line.
  private mutating func die(at version: UInt8 = 2, leaving kilobytes: UInt64 = 0) throws {
    record.attempt = content(version)
    record = try #require(DeathRecord(text: record.text))
    record.noteDeath(savedBytes: kilobytes << 10, on: host)
  }

  @Test("the third death is a failure, and a few more files are no progress")
  mutating func third() throws {
    try die(leaving: 1000)
    try die(leaving: 1100)
    #expect(failure == nil)
    try die(leaving: 1200)
    #expect(failure?.stage == .pull && failure?.content == content(2))
    #expect(failure?.message.hasPrefix("3 attempts in a row have died without progress") == true)
    for _ in 0..<300 { try die(leaving: 9000) }
    #expect(failure != nil)
  }

  @Test("an attempt that gets further than all before it starts the count again")
  mutating func progress() throws {
    for kilobytes: UInt64 in [1000, 0, 2000, 0, 2000] {
      try die(leaving: kilobytes)
      #expect(failure == nil)
    }
    try die(leaving: 2000)
    #expect(failure?.message.hasPrefix("3 attempts in a row have died without progress") == true)
  }

  @Test("the sixth death is a failure even if each attempt gets further")
  mutating func creeping() throws {
    for step in UInt64(1)...6 {
      #expect(failure == nil)
      try die(leaving: step * 1000)
    }
    #expect(failure?.message.hasPrefix("6 attempts in a row have died, the last one at v2") == true)
  }

  @Test("the count goes on across versions, and the failure names one at which an attempt has died")
  mutating func versions() throws {
    for version in UInt8(2)...4 { try die(at: version, leaving: UInt64(version) * 5000) }
    record.attempt = content(5)
    #expect(failure?.content == content(4))
  }

  @Test("the failure names the likely cause")
  mutating func causes() throws {
    for _ in 0..<3 { try die() }
    #expect(failure?.message.contains("was killed or has crashed") == true)
    host.memoryKills += 1
    try die()
    #expect(failure?.message.contains("the kernel has probably killed it for lack of memory") == true)
    host = DeathRecord.Host(boot: 8, memoryKills: 5)
    try die()
    #expect(failure?.message.contains("lost power") == true)
  }

  @Test("a stored line stays readable, and a cut one is refused")
  func stored() throws {
    let root = SHA256.digest([2]).description
    let line = "attempt 3 - deaths 2 \(root) 4 5 1048576 memory 77 12"
    let read = try #require(DeathRecord(text: line))
    #expect(read.attempt == ReleasedContent(version: 3, root: nil))
    #expect(read.failure(memoryBytes: 1)?.content == content(2))
    #expect(DeathRecord(text: String(line.dropLast(3))) == nil)
    #expect(DeathRecord(text: "") == DeathRecord())
  }
}
