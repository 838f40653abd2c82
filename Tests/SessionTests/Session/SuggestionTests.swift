import StreamDiffCore
import StreamDiffSession
import StreamDiffWire
import Testing

@Suite("What a server suggests to a push") struct SuggestionTests {
  /// The value of `delta` with which a client sends after the server's hint.
  private func delta(typed: String?, after server: SessionTuning) throws -> String? {
    var settings = AdaptationSettings.ofClient
    if let typed { try settings.set(.delta, to: typed) }
    var hint = AdaptationHint()
    hint.settings = server.requestedSettings
    guard case .hint(let received) = try SyncMessage(decoding: SyncMessage.hint(hint).encode()) else {
      return nil
    }
    var options = SenderOptions(keyspace: .default, kind: .directory)
    options.tuning = SessionTuning.ofClient(settings, typed: typed == nil ? [] : [.delta])
    SenderAdaptation(options).receive(received)
    return options.meter.negotiatedSettings?.text(of: .delta)
  }

  @Test("a suggestion replaces only a default", arguments: [nil, "never", "auto"])
  func suggestion(typed: String?) throws {
    let server = SessionTuning()
    server.suggest(Setting(name: "delta", value: "always"))
    #expect(try delta(typed: typed, after: server) == (typed ?? "always"))
  }

  @Test("the server's operator replaces a flag") func operatorSetting() throws {
    let server = SessionTuning(requested: [Setting(name: "delta", value: "never")])
    server.suggest(Setting(name: "delta", value: "always"))
    #expect(try delta(typed: "auto", after: server) == "never")
  }
}
