package import StreamDiffCore

/// A mirror's source keyspace, sent in the order of a push: by the source, or by the target once it has decoded patches.
package struct MirroredContent<Content: SyncSource>: SyncSource, ContentWrapper {
  package let content: Content
  package var index: LogIndex
  package var pushState: PushState
  package var countedEntries: Int

  package init(_ content: Content) {
    self.content = content
    index = content.index
    pushState = content.pushState
    countedEntries = content.tree.count
  }

  package var deadlines: (any SyncSource)? { content.deadlines }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try content.readValues(of: keys, visit)
  }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    kind == .directory ? DirectorySorter(content, rules) : content.sorter(rules, for: kind)
  }
}
