import StreamDiffCore
import Testing

@Suite struct PatchAudienceTests {
  private static let fast = KnownLink(rate: 25e6, roundTrip: .milliseconds(20))
  private static let slow = KnownLink(rate: 2.5e6, roundTrip: .milliseconds(20))

  private func audience(_ links: [KnownLink?]) -> PatchAudience {
    var audience = PatchAudience()
    for (number, link) in links.enumerated() {
      audience.notePull(of: .default, by: "host-\(number)", now: .zero)
      if let link { audience.note(link, to: "host-\(number)") }
    }
    return audience
  }

  private func effort(_ links: [KnownLink?], watchers: Int = 0, members: Int = 1, now: Duration = .zero)
    -> PatchEffort
  {
    audience(links).effort(for: .default, watchers: watchers, members: members, now: now)
  }

  @Test("a publisher sends a rough patch over a fast link to another host") func roughPatches() {
    func takes(_ link: KnownLink?, at host: String, from asking: String? = nil) -> Bool {
      var audience = PatchAudience()
      if let link { audience.note(link, to: host, pushingTo: .default) }
      // A pull says nothing about the uplink.
      audience.note(Self.fast, to: host)
      return audience.takesRoughPatch(of: .default, from: asking ?? host)
    }
    let near = KnownLink(rate: 1e8, roundTrip: .microseconds(50))
    #expect(
      takes(Self.fast, at: "127.0.0.1") && takes(near, at: "10.0.0.1") && takes(near, at: "[2001:db8::1]"))
    #expect(!takes(near, at: "127.0.0.1") && !takes(near, at: "[::1]"))
    #expect(!takes(Self.slow, at: "10.0.0.1") && !takes(nil, at: "10.0.0.1"))
    // A new address has the link of the last publisher.
    #expect(
      takes(Self.fast, at: "10.0.0.1", from: "10.0.0.2")
        && !takes(Self.slow, at: "10.0.0.1", from: "10.0.0.2"))
  }

  @Test("a pusher judges its own link, and no other") func pusher() {
    func effort(_ links: [KnownLink?]) -> PatchEffort {
      audience(links).effort(for: .default, watchers: 0, members: 1, pusher: "host-0", now: .zero)
    }
    #expect(effort([nil, Self.fast]) == .quick)
    #expect(effort([Self.fast, nil]) == .thorough)
    #expect(effort([nil] + Array(repeating: Self.fast, count: 7)) == .thorough)
  }

  @Test("a patch is quick only for a few receivers whose links are all known to be fast") func links() {
    #expect(effort([Self.fast], watchers: 1) == .quick)
    #expect(effort([Self.fast, Self.slow]) == .thorough)
    #expect(effort([Self.fast, nil]) == .thorough)
    #expect(effort([]) == .quick)
    #expect(effort([], watchers: 1) == .thorough)
  }

  @Test("followers, polling hosts and other members each make a fleet large") func fleets() {
    #expect(effort([Self.fast], watchers: 7) == .quick)
    #expect(effort([Self.fast], watchers: 8) == .thorough)
    #expect(effort(Array(repeating: Self.fast, count: 7)) == .quick)
    #expect(effort(Array(repeating: Self.fast, count: 100)) == .thorough)
    #expect(effort([Self.fast], watchers: 2, members: 3) == .quick)
    #expect(effort([Self.fast], watchers: 3, members: 3) == .thorough)
    #expect(effort([], members: 3) == .thorough)
  }

  @Test("a host counts once, for its own keyspace, and not after a long absence") func hosts() throws {
    var audience = audience([Self.slow])
    audience.note(Self.fast, to: "near")
    let later = Duration.seconds(31 * 86400)
    for _ in 0..<20 { audience.notePull(of: .default, by: "near", now: later) }
    #expect(audience.effort(for: .default, watchers: 1, members: 1, now: later) == .quick)
    audience.notePull(of: try #require(KeyspaceName("other")), by: "host-0", now: later)
    #expect(audience.effort(for: .default, watchers: 1, members: 1, now: later) == .quick)
    audience.notePull(of: .default, by: "host-0", now: later)
    #expect(audience.effort(for: .default, watchers: 1, members: 1, now: later) == .thorough)
  }

  @Test("a server that is set to save traffic keeps its patches small") func settings() throws {
    var (audience, settings) = (audience([Self.fast]), AdaptationSettings())
    try settings.apply([("delta", "always")])
    audience.notePull(of: .default, by: "host-0", with: settings, now: .zero)
    #expect(audience.effort(for: .default, watchers: 1, members: 1, now: .zero) == .thorough)
  }

  @Test("the oldest links are forgotten") func capacity() {
    var audience = PatchAudience()
    for number in 0..<10_000 { audience.note(Self.fast, to: "host-\(number)") }
    #expect(audience.link(to: "host-0") == nil)
    #expect(audience.link(to: "host-5000") == Self.fast)
  }
}
