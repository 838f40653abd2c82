import Simulator
import Testing

@Suite("Simulated groups that lose a site, and get it back")
struct SiteTests {
  @Test(
    "sites that reach each other end as one serving group, and no client goes back from a successor",
    arguments: SiteHistory.allCases)
  func converges(history: SiteHistory) {
    for seed in Seed.chosen(count: 100, sample: history == .random ? 6 : 2) {
      do { try history.run(seed: seed) } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("SiteTests"))")
        return
      }
    }
  }
}
