package import StreamDiffCore
package import StreamDiffTransport

/// Sending sessions that follow each other on one stream and share one controller, since each is too short to measure the link.
package struct SessionSeries: Sendable {
  private let template: SenderOptions
  private let adaptation: SenderAdaptation

  /// - Parameter requested: the receiver's settings, which apply from the first byte.
  package init(_ options: SenderOptions, requested: [Setting]) {
    template = options
    adaptation = SenderAdaptation(options)
    var hint = AdaptationHint()
    hint.settings = requested
    adaptation.receive(hint)
  }

  /// Samples the connection and adapts until the task is cancelled. Nothing can be sent afterwards.
  package func adapt(to link: ConnectionLink) async throws {
    defer { adaptation.flow.leave() }
    try await adaptation.run(link) { _ in }
  }

  /// Runs `body`, and counts its time as time with nothing to send.
  package func idle<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    try await adaptation.wait(for: .source, body)
  }

  /// The options of the next session.
  package func next() -> SenderOptions {
    var options = template
    options.session = .random()
    options.rules.deletionGuard = DeletionGuard()
    options.controller.shared = adaptation
    return options
  }
}
