import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite("Pushes that overlap")
struct OverlappingPushTests {
  @Test(
    "at every log index the keyspace can be pulled, and each path is one of the versions that were pushed")
  func law() throws {
    var (finished, refused) = (0, 0)
    let seeds = Seed.chosen(count: 250).map(\.number)
    for seed in seeds {
      var pushes = OverlappingPushes(seed: seed)
      do { try pushes.run(steps: 150) } catch {
        Issue.record("seed \(seed): \(error)")
        return
      }
      finished += pushes.finished
      refused += pushes.refused
    }
    // They met, and got through.
    #expect(
      finished > 2 * seeds.count && refused > 2 * seeds.count, "\(finished) finished, \(refused) refused")
  }

  @Test("each former mistake is found", arguments: OverlappingPushes.Mistake.allCases)
  func mistakes(mistake: OverlappingPushes.Mistake) {
    let noticed = (UInt64(0)..<100).contains { seed in
      var pushes = OverlappingPushes(seed: seed, mistake: mistake)
      do { try pushes.run(steps: 150) } catch { return true }
      return false
    }
    #expect(noticed)
  }

  @Test("an audit of a keyspace names the paths that no pull can write")
  func audit() {
    var random = SplitMix64(seed: 5)
    var found = 0
    for _ in 0..<300 {
      var entries = PushedTree(using: &random).entries
      let isHurt = Bool.random(using: &random)
      if isHurt,
        let victim = entries.keys.sorted(by: { $0.lexicographicallyPrecedes($1) }).randomElement(
          using: &random)
      {
        entries[victim] = nil
      }
      var audit = DirectoryAudit()
      for (key, value) in entries.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
        audit.add(key: key.span, value: value.span)
      }
      audit.finish()
      let faults = audit.takeFaults()
      #expect(((try? PushedTree.read(entries)) == nil) == !faults.isEmpty, "\(faults)")
      found += faults.isEmpty ? 0 : 1
    }
    #expect(found > 50)
  }
}
