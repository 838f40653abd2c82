import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport

/// Makes all bulk transfers of a leader wait for room in one `BulkWindow`, in the order of their arrival.
final class BulkAdmission: Sendable {
  private let state: AsyncCondition<BulkWindow> = AsyncCondition(BulkWindow())
  /// Whether a command is the next in line. The others wait here.
  private let isTaken: AsyncCondition<Bool> = AsyncCondition(false)
  private let waits: Count = Count()

  var window: BulkWindow {
    state.withLock { window in
      window.expire(now: .uptime)
      return window
    }
  }

  func note(roundTrip: Duration) { state.withLock { $0.roundTrip = roundTrip } }

  func observe(_ links: [NodeID: LinkSample]) { state.withLock { $0.observe(links, now: .uptime) } }

  func committedOther(in delay: Duration) { state.withLock { $0.committedOther(in: delay) } }

  /// Waits for room, and calls `submit` with a completion that frees it. Every command in flight completes, so the wait ends.
  func admit(
    _ size: BulkSize, completion: @escaping ProposalCompletion,
    submit: (@escaping ProposalCompletion) async throws -> Void
  ) async throws {
    guard size.plain > BulkWindow.freeBytes else { return try await submit(completion) }
    let ticket = await ticket(for: size)
    do {
      try await submit { [self] result in
        state.update { window in
          guard case .success = result else { return window.failed(ticket) }
          window.committed(ticket, now: .uptime)
        }
        completion(result)
      }
    } catch {
      state.update { $0.failed(ticket) }
      throw error
    }
  }

  private func ticket(for size: BulkSize) async -> BulkWindow.Ticket {
    await isTaken.wait { exchange(&$0, with: true) ? nil : () }
    defer { isTaken.update { $0 = false } }
    let pause = state.withLock(\.nextStart) - .uptime
    if pause > .zero { try? await Task.sleep(for: pause) }
    if let ticket = state.withLock({ $0.admit(size, now: .uptime) }) { return ticket }
    waits.add(1)
    return await state.wait { $0.admit(size, now: .uptime) }
  }

  func report(to report: inout StatusReport) {
    report.add(
      .gauge("bulk_window_bytes", "Compressed bytes of transfers that may be uncommitted at this leader."),
      window.bytes)
    report.add(
      .counter("bulk_waits", "Log entries of transfers that waited for earlier ones to commit."), waits.value)
  }
}
