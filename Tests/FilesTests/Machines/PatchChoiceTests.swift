import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct PatchChoiceTests {
  private static let target = KeyspacePosition(root: numberedRoot(0), entries: 100, bytes: 1_000_000)

  private static func situation(
    at source: PatchChoice.Source = .server, kind: KeyspaceKind = .directory, last: Int? = nil,
    _ change: (inout PullRequest) -> Void = { _ in }
  ) -> PatchChoice.Situation {
    var request = PullRequest(wantsOutline: true, takesPatches: true, isSingleRound: true)
    request.takesPartialPatches = true
    request.answersQuestions = true
    request.lastRoot = last.map(numberedRoot)
    change(&request)
    var situation = PatchChoice.Situation(request, of: kind, from: numberedRoot(99), to: target, at: source)
    situation.lacksWholePatches = true
    return situation
  }

  /// The model that the content of an earlier root has.
  private static func model(of number: Int) -> PatchFootprint.Entry {
    PatchFootprint.Entry(path: Array("model".utf8), before: UInt64(number), oldBytes: 500_000)
  }

  /// Answers for a source with the earlier roots 1 to 3, and a receiver with the model of one of them.
  private static func decide(
    _ start: PatchChoice.Situation, holding held: Int? = nil, steps: Int = 1, bytes: Int = 100
  ) -> (choice: PatchChoice, questions: Int) {
    var situation = start
    var questions = 0
    for _ in 0..<10 {
      switch PatchChoice.next(in: situation) {
      case .listRoots: situation.earlierRoots = (1...3).map(numberedRoot)
      case .lookUp(let roots):
        for each in roots {
          let way = (1...3).first { numberedRoot($0) == each }.map { number in
            var way = PatchChoice.Way(steps: steps)
            way.bytes = bytes
            way.wanted = PatchFootprint([model(of: number)])
            return way
          }
          situation.record(way, from: each)
        }
      case .ask(let question):
        questions += 1
        situation.record(held: Set(question.files.filter { $0 == held.map(model) }), for: question)
      case let choice: return (choice, questions)
      }
    }
    Issue.record("the choice does not end")
    return (.listRoots, questions)
  }

  @Test("whole patches come first, but a server has none for a receiver that leaves out paths")
  func whole() {
    var situation = Self.situation(last: 2) { $0.isIntact = true }
    situation.lacksWholePatches = false
    #expect(Self.decide(situation).choice == .whole)
    situation.isFiltered = true
    #expect(Self.decide(situation) == (.partial(from: numberedRoot(2)), 0))
  }

  @Test("a server starts at the last pull, unless another root fits better")
  func search() {
    #expect(Self.decide(Self.situation(last: 2), holding: 2) == (.partial(from: numberedRoot(2)), 1))
    #expect(Self.decide(Self.situation(last: 2), holding: 3) == (.partial(from: numberedRoot(3)), 3))
    #expect(Self.decide(Self.situation(), holding: 3) == (.partial(from: numberedRoot(3)), 2))
    #expect(Self.decide(Self.situation()) == (.compare(.unknownBase), 1))
  }

  @Test("only a receiver that knows the first root of a chain gets that chain")
  func chains() {
    #expect(
      Self.decide(Self.situation(last: 2), holding: 2, steps: 2).choice == .partial(from: numberedRoot(2)))
    #expect(Self.decide(Self.situation(), holding: 2, steps: 2).choice == .compare(.unknownBase))
  }

  @Test("a receiver that cannot take partial patches learns why it compares")
  func reasons() {
    var (plain, whole) = (Self.situation(kind: .plain), Self.situation { $0.takesPartialPatches = false })
    #expect(Self.decide(plain).choice == .compare(.unknownBase))
    plain.isFiltered = true
    whole.isFiltered = true
    #expect(Self.decide(plain).choice == .compare(.excludedKeys))
    #expect(Self.decide(whole).choice == .compare(.unsupported))
    #expect(
      Self.decide(Self.situation(last: 2) { $0.answersQuestions = false }) == (.compare(.unknownBase), 0))
  }

  @Test("a repository asks nothing, and offers partial patches only if its reader can trust them")
  func repository() {
    let trusted = PatchChoice.Source.repository(isTrusted: true)
    #expect(Self.decide(Self.situation(at: trusted, last: 2)) == (.partial(from: numberedRoot(2)), 0))
    #expect(Self.decide(Self.situation(at: trusted)).choice == .partial(from: numberedRoot(1)))
    #expect(Self.decide(Self.situation(at: trusted, last: 7)).choice == .compare(.unknownBase))
    #expect(
      Self.decide(Self.situation(at: .repository(isTrusted: false), last: 2)).choice == .compare(.unknownBase)
    )
    // The destination was up to date, and has changed since.
    #expect(Self.decide(Self.situation(at: trusted, last: 0)).choice == .partial(from: numberedRoot(1)))
    #expect(
      Self.decide(Self.situation(at: trusted, last: 0), bytes: 100_000).choice == .compare(.unknownBase))
  }

  @Test("each label of a fallback names the same reason in every release")
  func labels() {
    let released = """
      off older_peer unknown_base other_files lacking_files excluded_keys deadlines small_gain slow_encoder busy \
      no_space failed
      """
    #expect(Fallback.labelled.map(\.label).joined(separator: " ") == released)
    #expect(
      Fallback(label: Fallback.patchTookSpace("full").label) == .noSpace && Fallback(label: "new") == nil)
  }
}
