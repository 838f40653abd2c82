import DequeModule
package import StreamDiffCore
import Synchronization

/// Follows sampled log entries through one replica.
///
///     raft.commit      on the leader: from the proposal until a quorum has the entry
///       raft.append    on each member: until the entry is on its disk
///       state.apply    on each member: from the commit until the state has the entry
///
/// The trace context is never written to the log, so entries that are replayed after a restart have no spans.
package final class EntryTraces: Sendable {
  private struct Entry {
    let id: EntryID
    /// The context of the leader's `raft.commit`.
    let parent: TraceContext
    var commit: TraceSpan?
    var append: TraceSpan?
    var apply: TraceSpan?
  }

  /// Entries stay after they are applied, for followers that receive them later.
  private static let capacity = 1024

  private let tracer: Tracer
  private let node: NodeID
  /// By ascending index.
  private let entries = Mutex<Deque<Entry>>([])

  package init(tracer: Tracer, node: NodeID) {
    self.tracer = tracer
    self.node = node
    tracer.add(node)
  }

  func proposed(_ proposals: [Proposal], at first: EntryID) {
    for (offset, proposal) in proposals.enumerated() {
      guard let span = proposal.span else { continue }
      let id = EntryID(first.index + UInt64(offset), term: first.term)
      describe(id, in: span)
      add(Entry(id: id, parent: span.context, commit: span))
    }
  }

  package func received(_ append: Append) {
    for trace in append.traces where trace.index > append.previous.index {
      let position = trace.index - append.previous.index - 1
      guard position < append.entries.count else { continue }
      add(Entry(id: append.entries[Int(position)].id, parent: trace.context))
    }
  }

  /// The traces that a leader sends with these consecutive entries.
  package func traces(of sent: [LogEntry]) -> [EntryTrace] {
    var traces: [EntryTrace] = []
    update(sent.lazy.map { $0.id }) { traces.append(EntryTrace(index: $0.id.index, context: $0.parent)) }
    return traces
  }

  package func persisted(_ written: [LogEntry]) {
    update(written.lazy.map { $0.id }) { $0.append.take()?.end() }
  }

  func committed(_ batch: [CommittedEntry]) {
    update(batch.lazy.map { $0.id }) { entry in
      entry.commit.take()?.end()
      entry.apply = start("state.apply", entry)
    }
  }

  func applied(_ batch: ArraySlice<CommittedEntry>) {
    update(batch.lazy.map { $0.id }) { $0.apply.take()?.end() }
  }

  private func add(_ entry: Entry) {
    entries.withLock { entries in
      while let last = entries.last?.id, last.index >= entry.id.index {
        // A later leader replaces entries. Anything else is a repeated message.
        guard last.term < entry.id.term else { return }
        entries.removeLast()
      }
      if entries.count == Self.capacity { entries.removeFirst() }
      var started = entry
      started.append = start("raft.append", entry)
      entries.append(started)
    }
  }

  /// Calls `body` for the traced ones of consecutive entries, in order.
  private func update(_ ids: some RandomAccessCollection<EntryID>, _ body: (inout Entry) -> Void) {
    guard let first = ids.first?.index else { return }
    entries.withLock { entries in
      let before = entries.lastIndex { $0.id.index < first } ?? -1
      for position in before + 1..<entries.count {
        guard let id = ids.dropFirst(Int(entries[position].id.index - first)).first else { return }
        if id == entries[position].id { body(&entries[position]) }
      }
    }
  }

  private func start(_ name: String, _ entry: Entry) -> TraceSpan {
    let span = tracer.start(name, parent: entry.parent)
    describe(entry.id, in: span)
    return span
  }

  private func describe(_ id: EntryID, in span: TraceSpan) {
    span.set("streamdiff.node", .number(node.rawValue))
    span.set("raft.index", .number(id.index.rawValue))
    span.set("raft.term", .number(id.term.rawValue))
  }
}

extension Proposal {
  /// Adds the proposal to the current trace. Its completion runs in that trace too, since it may propose more.
  func traced() -> Proposal {
    guard let parent = TraceSpan.current, parent.context.isSampled else { return self }
    let span = parent.child("raft.commit")
    span.set("raft.bytes", .number(UInt64(payload.count)))
    if case .operations(let batch) = command { span.set("streamdiff.keyspace", .string("\(batch.keyspace)")) }
    let traced: ProposalCompletion = { [completion] result in
      if case .failure(let error) = result { span.end(failure: error.detail) } else { span.end() }
      TraceSpan.within(parent) { completion(result) }
    }
    return Proposal(command: command, payload: payload, completion: traced, span: span)
  }
}
