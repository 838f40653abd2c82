import StreamDiffCore
import Testing
@testable import CoreSupport

/// Plays the connections and the receiver of a `PushRoute`, and checks each action against the rules of a push.
private struct SimulatedPush {
  enum Receiver: CaseIterable { case atBase, otherContent, retainsBase, resumedDraft, olderRelease, empty }
  enum Fault: CaseIterable {
    case broken, brokenAfterApplying, unusable, fewMatches, changedMeanwhile, sparesEntries
  }

  static let base = KeyspacePosition(root: numberedRoot(1), entries: 10, bytes: 1000)
  static let source = KeyspacePosition(root: numberedRoot(2), entries: 10, bytes: 1000)

  var route = PushRoute(base: .success(base), isFiltered: false)
  /// The bytes that a patch of 1,000 bytes of content has.
  var patchBytes = 10
  private(set) var actions: [PushRoute.Action] = []
  private(set) var attempts = 0
  private(set) var faults = 0
  private let receiver: Receiver
  private var isJudged = false

  init(to receiver: Receiver) { self.receiver = receiver }

  /// Runs until the first round has been sealed, or the push compares.
  mutating func run(fault: (Int) -> Fault?) throws {
    connect()
    while route.action != .compare {
      try #require(actions.count < 5 * PushRoute.maximumAttempts + 2, "\(actions)")
      let next = fault(actions.count)
      actions.append(route.action)
      perform(route.action, next)
    }
    #expect(route.isPatched == (route.fallback == nil), "a push without a patch says why: \(actions)")
  }

  private mutating func connect() {
    isJudged = receiver == .resumedDraft
    route.step(.scanned(Self.source, hasDeadlines: false))
  }

  private mutating func perform(_ action: PushRoute.Action, _ fault: Fault?) {
    if action == .send {
      #expect(isJudged, "a patch precedes the verdict: \(actions)")
      route.step(.encoding(contentBytes: 1000))
      route.step(.sent(bytes: patchBytes))
    }
    faults += 1
    switch (action, fault) {
    case (.call(let offersPatch), _):
      faults -= 1
      route.step(.greeted(hello(offersPatch)))
    case (_, .broken): connect()
    case (.wait, .brokenAfterApplying):
      route.step(.applied(isSealed: false))
      connect()
    case (_, .unusable): route.step(.unusable(.patchRefused("damaged")))
    case (.ask, .fewMatches), (.restore, .fewMatches): route.step(.answered(isWorthwhile: false))
    case (.judge(.receiver), .changedMeanwhile):
      route.step(.judged(root: numberedRoot(9), sparesEntries: false))
    case (.judge(.base), .sparesEntries): route.step(.judged(root: receiverRoot, sparesEntries: true))
    default:
      faults -= 1
      succeed(action)
    }
  }

  private mutating func succeed(_ action: PushRoute.Action) {
    switch action {
    case .ask, .restore: route.step(.answered(isWorthwhile: true))
    case .judge(let evidence):
      #expect(evidence == .receiver || receiver == .atBase, "the base is not what the push replaces")
      isJudged = true
      route.step(.judged(root: receiverRoot, sparesEntries: false))
    case .send: route.step(.written)
    default: route.step(.applied(isSealed: true))
    }
  }

  private var receiverRoot: Digest {
    [.otherContent, .retainsBase, .empty].contains(receiver) ? numberedRoot(3) : Self.base.root
  }

  private mutating func hello(_ isOffered: Bool) -> Hello {
    var hello = Hello(role: .receiver, keyspace: .default)
    hello.kind = .directory
    hello.root = receiverRoot
    hello.entries = receiver == .empty ? 0 : 10
    hello.draft = receiver == .resumedDraft ? .resumed : nil
    hello.takesPatch = isOffered && receiver != .olderRelease && receiver != .empty
    hello.retainsBase = receiver == .retainsBase
    if hello.takesPatch { attempts += 1 }
    return hello
  }
}

@Suite struct PushRouteTests {
  private static func push(to receiver: SimulatedPush.Receiver, _ faults: [Int: SimulatedPush.Fault] = [:])
    throws
    -> SimulatedPush
  {
    var push = SimulatedPush(to: receiver)
    try push.run { faults[$0] }
    #expect(push.faults == faults.count)
    return push
  }

  @Test("the guard compares with the base only if the receiver has it")
  func evidence() throws {
    let call = PushRoute.Action.call(offersPatch: true)
    #expect(try Self.push(to: .atBase).actions == [call, .judge(.base), .send, .wait])
    #expect(try Self.push(to: .otherContent).actions == [call, .ask, .judge(.receiver), .send, .wait])
    #expect(try Self.push(to: .retainsBase).actions == [call, .judge(.receiver), .restore, .send, .wait])
    #expect(try Self.push(to: .resumedDraft).actions == [call, .ask, .send, .wait])
  }

  @Test("a push that compares says why")
  func reasons() throws {
    #expect(try Self.push(to: .olderRelease).route.fallback == .offerIgnored)
    #expect(try Self.push(to: .empty).route.fallback == .emptyKeyspace)
    #expect(try Self.push(to: .atBase, [1: .sparesEntries]).route.fallback == .sparedEntries)
    #expect(try Self.push(to: .atBase, [3: .unusable]).route.fallback == .patchRefused("damaged"))
    for faults: [Int: SimulatedPush.Fault] in [[1: .fewMatches], [2: .changedMeanwhile]] {
      let reason = try Self.push(to: .otherContent, faults).route.fallback?.description
      #expect(reason?.hasSuffix("hardly any changed file") == true)
    }
    var unread = SimulatedPush(to: .atBase)
    unread.route = PushRoute(base: .failure(.baseUnreadable("it is gone")), isFiltered: false)
    try unread.run { _ in nil }
    #expect(
      unread.actions == [.call(offersPatch: false)] && unread.route.fallback?.description == "it is gone")
  }

  @Test("a partial patch needs an explanation only if much has travelled beside it")
  func largeRest() throws {
    let partial = try Self.push(to: .otherContent).route
    #expect(partial.explanation(payloadBytes: 1000) == nil)
    #expect(partial.explanation(payloadBytes: 2_000_000) == .otherFiles)
    #expect(try Self.push(to: .atBase).route.explanation(payloadBytes: 2_000_000) == nil)
  }

  @Test("a patch that has brought its files is not offered again, and needs no explanation")
  func exhausted() throws {
    var sealed = try Self.push(to: .otherContent)
    try sealed.run { _ in nil }
    #expect(sealed.actions.last == .call(offersPatch: false) && sealed.route.isPatched)
    #expect(try Self.push(to: .otherContent, [4: .brokenAfterApplying, 6: .fewMatches]).route.isPatched)
  }

  @Test(
    "a push begins a cheap patch up to its bound, and a costly one twice", arguments: [(10, 8), (200, 2)])
  func attempts(patchBytes: Int, expected: Int) throws {
    var push = SimulatedPush(to: .atBase)
    push.patchBytes = patchBytes
    try push.run { $0 % 3 == 2 ? .broken : nil }
    #expect(push.attempts == expected && push.route.fallback == .patchInterrupted)
  }

  @Test("a push ends within its bound, with a failure after one action or after all later ones")
  func failures() throws {
    for fault in SimulatedPush.Fault.allCases {
      var faults = 0
      for receiver in SimulatedPush.Receiver.allCases {
        for (number, lasts) in (0..<5).flatMap({ [($0, false), ($0, true)] }) {
          var push = SimulatedPush(to: receiver)
          try push.run { $0 == number || lasts && $0 > number ? fault : nil }
          #expect(push.attempts <= PushRoute.maximumAttempts)
          faults += push.faults
        }
      }
      #expect(faults > 0)
    }
  }
}
