import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Negotiation of settings") struct SettingsNegotiationTests {
  private static func own(_ values: [(String, String)]) throws -> AdaptationSettings {
    var settings = AdaptationSettings()
    for (name, value) in values { try settings.set(name, to: value) }
    return settings
  }

  @Test(
    "a requested setting applies within the ranges of both sides, and the rest is rejected in words",
    arguments: [
      ([], [("level-max", "3")], ["level-max": "3"], []),
      // The overlap of two ranges and the smaller of two limits are no rejection.
      ([("level-max", "12")], [("level-max", "19")], ["level-max": "12"], []),
      ([("rate-max", "1MB")], [("rate-max", "9MB")], ["rate-max": "1MB/s"], []),
      (
        [("level-max", "12")], [("policy", "fixed"), ("level", "19"), ("level-max", "19")],
        ["policy": "fixed", "level": "12"], ["level 12 in place of 19"]
      ),
      (
        [("chunk-max", "4KiB")], [("policy", "fixed"), ("chunk", "32KiB")],
        ["policy": "fixed", "chunk": "4KiB"], ["chunk 4KiB in place of 32KiB"]
      ),
      (
        [("level-min", "3"), ("level-max", "9")],
        [("level-min", "-7"), ("level-max", "1"), ("chunk-max", "1KiB")],
        ["level-min": "3", "level-max": "3", "chunk-max": "1KiB"],
        ["level-min, level-max: this sender's are 3 to 9, so it uses 3"]
      ),
      (
        [("level-max", "9")], [("level-min", "15")], ["level-min": "9", "level-max": "9"],
        ["level-min, level-max: this sender's are -7 to 9, so it uses 9"]
      ),
      (
        [], [("codec", "none"), ("speed", "high"), ("level", "0")], ["codec": "none"],
        ["2 of what is asked for cannot be set"]
      ),
      // Without compression a level makes no difference.
      (
        [("level-max", "12")],
        [("policy", "fixed"), ("codec", "none"), ("level", "19"), ("level-max", "19")], ["codec": "none"], []
      ),
    ] as [([(String, String)], [(String, String)], [String: String], [String])])
  func ranges(
    own: [(String, String)], requested: [(String, String)], expected: [String: String], rejected: [String]
  ) throws {
    let result = try Self.own(own).negotiating(requested.map { Setting(name: $0, value: $1) })
    for (name, value) in expected {
      #expect(result.settings.text(of: try Tunable(named: name)) == value)
    }
    #expect(result.rejected == rejected)
    try result.settings.check()
  }

  @Test(
    "a sender keeps what its operator has set, except for limits; the receiver chooses the rest",
    arguments: [
      // The processor is the server's.
      ([("codec", "none")], [("codec", "zstd")], ["codec": "none"], ["codec none in place of zstd"]),
      ([("codec", "auto")], [("codec", "none")], ["codec": "auto"], ["codec auto in place of none"]),
      // An equal value is no rejection, and what the operator left unset is free.
      (
        [("codec", "none"), ("policy", "threshold")],
        [("codec", "none"), ("congestion", "cubic"), ("growth", "2")],
        ["codec": "none", "policy": "threshold", "congestion": "cubic", "growth": "2.0"], []
      ),
      (
        [("policy", "model"), ("congestion", "bbr")],
        [("policy", "fixed"), ("level", "9"), ("chunk", "4KiB"), ("congestion", "cubic")],
        ["policy": "model", "congestion": "bbr"],
        ["policy model in place of fixed", "congestion bbr in place of cubic"]
      ),
      // A limit always applies, to fixed values as well.
      (
        [("policy", "fixed"), ("chunk", "32KiB"), ("level", "9")],
        [("chunk-max", "4KiB"), ("level-max", "3"), ("level", "1")],
        ["chunk": "4KiB", "level": "3"], ["level 3 in place of 1"]
      ),
      (
        [("chunk-max", "32KiB"), ("rate-max", "1MB")], [("chunk-max", "16KiB"), ("rate-max", "12kB")],
        ["chunk-max": "16KiB", "rate-max": "12kB/s"], []
      ),
    ] as [([(String, String)], [(String, String)], [String: String], [String])])
  func given(
    own: [(String, String)], requested: [(String, String)], expected: [String: String], rejected: [String]
  ) throws {
    let given = try Set(own.map { try Tunable(named: $0.0) })
    let result = try Self.own(own).negotiating(requested.map { Setting(name: $0, value: $1) }, given: given)
    for (name, value) in expected {
      #expect(result.settings.text(of: try Tunable(named: name)) == value)
    }
    #expect(result.rejected == rejected)
    try result.settings.check()
  }

  @Test(
    "a congestion control that the system refuses is never reported as in use",
    arguments: [
      ("cubic", "bbr", "congestion bbr: this sender keeps its own setting, cubic, which its system refuses"),
      ("cubic", "cubic", "congestion cubic, which its system refuses"),
      ("auto", "cubic", "congestion cubic, which its system refuses"),
      ("bbr", "cubic", "congestion bbr in place of cubic"), ("auto", "bbr", nil),
    ] as [(String, String, String?)])
  func refused(own: String, setting: String, rejected: String?) throws {
    let given: Set<Tunable> = own == "auto" ? [] : [.congestion]
    let requested = [Setting(name: "congestion", value: setting)]
    let result = try Self.own([("congestion", own)]).negotiating(requested, given: given, refused: .cubic)
    #expect(result.rejected == [rejected].compactMap(\.self))
  }

  @Test("the result of any request is valid", arguments: 0..<200)
  func anything(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    func requested() -> [Setting] {
      (0..<Int.random(in: 0...8, using: &random)).map { _ in
        let tunable = Tunable.allCases.randomElement(using: &random) ?? .chunk
        let value =
          ["1", "64KiB", "512", "19", "-7", "12", "fixed", "model", "none", "zstd", "0", "", "1MiB", "x"]
          .randomElement(using: &random) ?? ""
        return Setting(name: tunable.rawValue, value: value)
      }
    }
    var own = AdaptationSettings()
    for setting in requested() {
      var changed = own
      if (try? changed.set(setting.name, to: setting.value)) != nil, (try? changed.check()) != nil {
        own = changed
      }
    }
    let given = Set(Tunable.allCases.filter { _ in Bool.random(using: &random) })
    let result = own.negotiating(requested(), given: given)
    for tunable in [Tunable.policy, .codec, .congestion, .growth] where given.contains(tunable) {
      #expect(result.settings.text(of: tunable) == own.text(of: tunable))
    }
    try result.settings.check()
    #expect(result.settings.chunkMin >= own.chunkMin && result.settings.chunkMax <= own.chunkMax)
    #expect(result.settings.levelMin >= own.levelMin && result.settings.levelMax <= own.levelMax)
    #expect(result.rejected.joined().utf8.count < 300)
  }
}
