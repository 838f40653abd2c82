import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Migration: a store that loses data")
struct StoreFaultTests {
  @Test("no acknowledged write is lost without a suspension, and no copied write is reverted or deleted")
  func safety() {
    let seeds: UInt64 = testSize(2000, sample: 200)
    var losses: [SimulatedStore.Fault: Int] = [:]
    var verdicts: Set<StoreProof.Verdict> = []
    var suspensions = 0
    var survivedFailovers = 0
    var switches = 0
    for seed in 0..<seeds {
      let run = MigrationSimulation(seed: seed, hasStoreFaults: true)
      #expect(run.violation == nil, "seed \(seed)")
      for fault in run.harmfulFaults { losses[fault, default: 0] += 1 }
      verdicts.formUnion(run.verdicts)
      switches += run.switches
      if run.isSuspended { suspensions += 1 } else if run.hasOwnerFailedOver { survivedFailovers += 1 }
    }
    for fault in SimulatedStore.Fault.allCases {
      #expect(losses[fault, default: 0] > seeds / 50, "a \(fault) rarely took an acknowledged write")
    }
    #expect(verdicts.isSuperset(of: [.continuous, .interrupted, .broken(.lostWrites), .broken(.evicted)]))
    #expect(suspensions > seeds / 10 && survivedFailovers > seeds / 100 && switches > seeds / 2)
  }
}
