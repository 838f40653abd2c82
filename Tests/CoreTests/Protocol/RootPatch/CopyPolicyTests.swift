import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct CopyPolicyTests {
  private func buckets(files: Int = 5000, changing changed: Set<Int> = []) -> CopySummary.Buckets {
    let (old, new) = (SHA256.digest([0]), SHA256.digest([1]))
    var buckets = CopySummary.Buckets()
    for number in 0..<files {
      buckets.add(
        file: Array("file-\(number)".utf8), size: 1000, pieces: [old, changed.contains(number) ? new : old])
    }
    return buckets
  }

  private func summary(_ files: CopySummary.Buckets?) -> CopySummary {
    CopySummary(keyspace: SHA256.digest([2]), root: SHA256.digest([3]), diskBytes: 12345, files: files)
  }

  @Test("a summary bounds the changed bytes from above") func changedBytes() {
    let copy = summary(buckets())
    #expect(buckets().changedBytes(since: copy) == 0)
    #expect((3000...15000).contains(buckets(changing: [1, 70, 4999]).changedBytes(since: copy)))
    #expect((1000...8000).contains(buckets(files: 5001).changedBytes(since: copy)))
    #expect(buckets().changedBytes(since: summary(nil)) == 5_000_000)
  }

  @Test("a summary decodes only as it was written", arguments: [true, false]) func coding(isComplete: Bool) {
    let written = summary(isComplete ? buckets(files: 10) : nil)
    #expect(CopySummary(decoding: written.encoded) == written)
    #expect(written.encoded.count <= CopySummary.maximumBytes)
    var random = SplitMix64(seed: 1)
    for _ in 0..<40 {
      var bytes = written.encoded
      let index = Int.random(in: bytes.indices, using: &random)
      #expect(CopySummary(decoding: Array(bytes[..<index])) == nil)
      bytes[index] ^= .random(in: 1...255, using: &random)
      #expect(CopySummary(decoding: bytes) == nil)
    }
  }

  @Test("only light edits of large files postpone the first copy") func beginning() {
    #expect(CopyPolicy.isLightEdit(ofFileOf: 1 << 30, changed: 1 << 20))
    #expect(!CopyPolicy.isLightEdit(ofFileOf: 1 << 30, changed: 0))
    #expect(!CopyPolicy.isLightEdit(ofFileOf: 1 << 30, changed: 10 << 20))
    #expect(!CopyPolicy.isLightEdit(ofFileOf: 100, changed: 1))
    #expect(!CopyPolicy.isWorthBeginning(bytes: 1025 << 20, lightlyEdited: 1 << 30))
    #expect(CopyPolicy.isWorthBeginning(bytes: 1050 << 20, lightlyEdited: 1 << 30))
    #expect(CopyPolicy.isWorthBeginning(bytes: 1, lightlyEdited: 0))
  }

  @Test("a copied file is edited if most of both versions stays in place") func editing() {
    #expect(CopyPolicy.isWorthEditing(from: 100, to: 150, unchangedBytes: 90))
    #expect(!CopyPolicy.isWorthEditing(from: 100, to: 100, unchangedBytes: 40))
    #expect(!CopyPolicy.isWorthEditing(from: 100, to: 10, unchangedBytes: 10))
  }

  @Test("a copy serves small trees and large changes, and a stale one only large changes") func use() {
    #expect(CopyPolicy.isWorthUsing(entries: 20, changedBytes: 100, isNewest: true))
    #expect(!CopyPolicy.isWorthUsing(entries: 20, changedBytes: 100, isNewest: false))
    #expect(!CopyPolicy.isWorthUsing(entries: 50_000, changedBytes: 300_000, isNewest: true))
    #expect(!CopyPolicy.isWorthUpdating(entries: 50_000, changedBytes: 300_000))
    #expect(CopyPolicy.isWorthUsing(entries: 50_000, changedBytes: 30 << 20, isNewest: false))
    #expect(!CopyPolicy.isWorthKeeping(entries: 200_000, bytes: 20 << 20))
    #expect(CopyPolicy.isWorthKeeping(entries: 200_000, bytes: 2 << 30))
  }

  @Test("the surviving copies fit 4 GiB and a tenth of the free space, and no further one would")
  func eviction() {
    var random = SplitMix64(seed: 1)
    for _ in 0..<200 {
      let sizes = (0..<Int.random(in: 0...8, using: &random)).map { _ in
        UInt64.random(in: 0...2 << 30, using: &random)
      }
      let free = UInt64.random(in: 0...80 << 30, using: &random)
      let copied = sizes.reduce(0, +)
      func fits(_ count: Int) -> Bool {
        let kept = sizes.prefix(count).reduce(0, +)
        return kept <= min(4 << 30, (free + copied - kept) / 10)
      }
      let count = CopyPolicy.survivors(
        of: sizes, within: CopyPolicy.budget(freeBytes: free, copiedBytes: copied))
      #expect(fits(count))
      #expect(count == sizes.count || !fits(count + 1))
    }
  }
}
