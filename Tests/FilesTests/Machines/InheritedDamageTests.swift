import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct InheritedDamageTests {
  /// What the push does at its start, and after each repair.
  private func steps(isRefused: Bool, repairs: [Bool]) -> String {
    var damage = InheritedDamage(isRefused: isRefused)
    func next() -> String {
      if damage.endsPush { return "fail" }
      let request = damage.addChecks(to: PublishRequest())
      let checks = [("start", request.healsFirst), ("draft", request.needsIntact), ("ask", damage.mayRemain)]
      return checks.filter(\.1).map(\.0).joined(separator: "+")
    }
    var steps = [next()]
    for isComplete in repairs {
      damage.repaired(isComplete: isComplete)
      steps.append(next())
    }
    return steps.joined(separator: " ")
  }

  @Test("damage that the source lacks ends a release only if the draft still has it")
  func release() {
    #expect(steps(isRefused: true, repairs: [true]) == "start+draft draft")
    #expect(steps(isRefused: true, repairs: [false, true]) == "start+draft draft+ask draft")
    #expect(steps(isRefused: true, repairs: [false, false]) == "start+draft draft+ask fail")
  }

  @Test("a push goes on without checks, and then asks what remains")
  func push() {
    #expect(steps(isRefused: false, repairs: [false, false]) == "start+draft draft+ask ask")
  }

  @Test("a disk that keeps losing what was healed cannot hold a push for ever")
  func limit() {
    let repairs = [true, true, true, true]
    #expect(steps(isRefused: true, repairs: repairs) == "start+draft draft draft draft fail")
    #expect(steps(isRefused: false, repairs: repairs) == "start+draft draft draft draft ask")
  }
}
