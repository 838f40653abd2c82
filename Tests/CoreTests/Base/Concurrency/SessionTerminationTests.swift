import StreamDiffCore
import Testing

@Suite struct SessionTerminationTests {
  private typealias Table = [Int32: SessionCensus.Finding]

  /// Each listing shows the next table, and then the last one again.
  private func census(_ tables: Table...) -> SessionCensus {
    var remaining = tables[...]
    var table: Table = [:]
    return SessionCensus {
      table = remaining.popFirst() ?? table
      return table.keys.sorted()
    } examining: {
      table[$0] ?? .gone
    }
  }

  @Test("zombies and the processes of other sessions leave a session empty")
  func emptiness() {
    #expect(census([1: .outside, 11: .zombie(group: 10), 12: .gone]).isEmpty)
    #expect(!census([1: .outside, 11: .running(group: 11)]).isEmpty)
  }

  @Test("a census finds the descendant of processes that fork and end while it runs")
  func forks() {
    let found = census([11: .gone], [12: .zombie(group: 11)], [13: .gone], [14: .running(group: 14)])
    #expect(found.running == [14])
    #expect(found.groups == [11, 14])
    #expect(census([1: .outside], [1: .outside, 2: .running(group: 2)]).running == [2])
  }

  @Test("a census that keeps missing processes ends, and does not call the session empty")
  func churn() {
    var listings: Int32 = 0
    let found = SessionCensus {
      listings += 1
      return [listings]
    } examining: { _ in
      .gone
    }
    #expect(listings == SessionCensus.maximumListings)
    #expect(!found.isEmpty)
  }

  @Test("each group gets SIGTERM once, the leader's first, and SIGKILL until the session is empty")
  func escalation() {
    var termination = SessionTermination(leader: 10)
    let first = census([5: .running(group: 5), 10: .running(group: 10), 12: .running(group: 11)])
    let later = census([20: .running(group: 20)])
    #expect(termination.step(first, elapsed: .zero) == .terminate(groups: [10, 5, 11]))
    #expect(termination.step(later, elapsed: .seconds(4)) == .wait)
    #expect(termination.step(first, elapsed: .seconds(5)) == .kill(groups: [10, 5, 11]))
    #expect(termination.step(later, elapsed: .seconds(6)) == .kill(groups: [10, 20]))
    #expect(termination.step(census([:]), elapsed: .seconds(6)) == .finish(survivors: []))
  }

  @Test("a termination gives up at its limit, but never before it has sent SIGKILL")
  func limit() {
    var termination = SessionTermination(leader: 10)
    let stuck = census([12: .running(group: 10)])
    let steps = (0..<3).map { _ in termination.step(stuck, elapsed: SessionTermination.limit) }
    #expect(steps == [.terminate(groups: [10]), .kill(groups: [10]), .finish(survivors: [12])])
  }
}
