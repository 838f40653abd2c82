import StreamDiffCore

/// Hands the new files that one run has completely to spare cores, and stages them in the order of the run.
///
/// In a deployment's next tree, which nobody sees, they get their own names at once. A later pull reads what a kill or a power cut
/// has left of them, as it reads any file that the scan cache lacks. A file that cannot be created takes the ordinary path, which
/// knows the reasons and the remedies.
extension DirectoryWriter {
  /// The files of one run that are not staged yet.
  struct WholeFiles {
    fileprivate typealias Job = (file: PiecePlacer.WholeFile, steps: Range<Int>)
    fileprivate typealias Outcome = (job: Job, result: Result<PiecePlacer.WholeFile.Written?, FileError>)

    /// A batch must repay its handover, and a run must have several.
    fileprivate static let batchFiles: Int = 8
    fileprivate static let batchBytes: UInt64 = 256 << 10

    fileprivate let work: OrderedWork<[Outcome]> = OrderedWork()
    fileprivate var batch: [Job] = []
    fileprivate var bytes: UInt64 = 0
    /// The rest of the batch that is being staged, last first.
    fileprivate var outcomes: [Outcome] = []
    fileprivate var paths: Set<[UInt8]> = []
  }

  func applySteps(of run: DirectoryRun, in bytes: UnsafeRawBufferPointer) throws {
    var files = WholeFiles()
    defer { removeUnstaged(&files) }
    var index = 0
    while index < run.steps.count {
      if let job = try wholeFile(at: index, of: run, in: bytes, after: files) {
        files.batch.append(job)
        files.bytes += job.file.record.size
        files.paths.insert(job.file.path)
        if files.batch.count >= WholeFiles.batchFiles || files.bytes >= WholeFiles.batchBytes {
          try submit(&files, of: run, in: bytes, isDraining: false)
        }
        index = job.steps.upperBound
        continue
      }
      if !files.paths.isEmpty, !mayOvertake(run.steps[index], files) {
        try submit(&files, of: run, in: bytes, isDraining: true)
      }
      try apply(run.steps[index], in: bytes)
      index += 1
    }
    if !files.paths.isEmpty { try submit(&files, of: run, in: bytes, isDraining: true) }
  }

  /// A new directory need not wait for the files before it.
  private func mayOvertake(_ step: DirectoryRun.Step, _ files: WholeFiles) -> Bool {
    guard case .put(let path, let values) = step, values.first?.tail == .record else { return false }
    return DirectoryKey.isDirectory(path) && !files.paths.contains(Array(path.dropLast()))
  }

  /// - Returns: `nil` unless the step is the record of a plain file that has no earlier version, no local source and no obstacle.
  private func wholeFile(
    at index: Int, of run: DirectoryRun, in bytes: UnsafeRawBufferPointer, after files: WholeFiles
  )
    throws -> WholeFiles.Job?
  {
    guard case .put(let path, let values) = run.steps[index], let value = values.first, value.tail == .record,
      !path.isEmpty, !DirectoryKey.isDirectory(path), !files.paths.contains(path), reported[path] == nil
    else { return nil }
    try rules.check(path)
    try finishCurrent(before: path)
    guard let record = try? DirectoryRecord(decoding: Array(value.bytes(in: bytes)), path: path),
      case .file(0, _, let items) = record.content, isUnobstructed(record, at: path)
    else { return nil }

    var pieces: DirectoryRun.Values = []
    if index + 1 < run.steps.count, case .put(path, let next) = run.steps[index + 1],
      case .piece? = next.first?.tail
    {
      pieces = next
    }
    let source: PiecePlacer.WholeFile.Source
    if partialFiles.placed.has(path) {
      guard pieces.isEmpty, let placed = partialFiles.placed.whole(path, items) else { return nil }
      source = placed
    } else {
      guard let ordered = Self.order(pieces, as: items, in: bytes) else { return nil }
      source = .operations(run.operations.bytes, pieces: ordered)
    }
    let isNamed = rules.cache.next != nil
    guard let directory = try? disk.directory(forNew: path, isNamed: isNamed) else { return nil }
    staged.expect(record.content, at: path)
    let file = PiecePlacer.WholeFile(
      path: path, record: record, items: items, source: source, directory: directory,
      temporary: partialFiles.nextNumber(), isNamed: isNamed)
    return (file, index..<index + (pieces.isEmpty ? 1 : 2))
  }

  private func isUnobstructed(_ record: DirectoryRecord, at path: [UInt8]) -> Bool {
    let isPlain =
      record.attributes == nil && record.mode & DirectoryRecord.setIDBits == 0 && rules.singleFile == nil
    guard isPlain, postponed.isEmpty, !skipped.contains(path), !refetched.contains(path) else { return false }
    guard onDisk(path) == nil, !keptFiles.isUnread(path), partialFiles.files(of: path).isEmpty else {
      return false
    }
    let hasDonor = record.content.key.map(staged.originals.hasContent) ?? false
    return !hasDonor && contradiction(of: record, at: path) == nil
  }

  /// - Returns: `nil` unless the values are exactly the file's pieces, all intact, and none may become a hole.
  private static func order(
    _ values: DirectoryRun.Values, as items: [DirectoryRecord.Item], in bytes: UnsafeRawBufferPointer
  ) -> [DirectoryRun.Value]? {
    guard values.count == items.count else { return nil }
    var byDigest = [Digest: DirectoryRun.Value](minimumCapacity: values.count)
    for value in values {
      guard value.isIntact, case .piece(let digest) = value.tail,
        !FileAssembly.mayBeHole(value.bytes(in: bytes))
      else { return nil }
      byDigest[digest] = value
    }
    var ordered: [DirectoryRun.Value] = []
    ordered.reserveCapacity(items.count)
    for item in items {
      guard let value = byDigest.removeValue(forKey: item.digest), value.range.count == item.length else {
        return nil
      }
      ordered.append(value)
    }
    return ordered
  }

  private func submit(
    _ files: inout WholeFiles, of run: DirectoryRun, in bytes: UnsafeRawBufferPointer, isDraining: Bool
  ) throws {
    let batch = exchange(&files.batch, with: [])
    files.bytes = 0
    files.work.add(isShared: !isDraining) { [name = disk.tree.name] in
      batch.map { job in (job, Result { () throws(FileError) in try job.file.write(in: name) }) }
    }
    while let outcomes = try files.work.next(isDraining: isDraining) {
      files.outcomes = outcomes.reversed()
      while let (job, result) = files.outcomes.popLast() {
        files.paths.remove(job.file.path)
        if try stage(job.file, result) { continue }
        for step in run.steps[job.steps] { try apply(step, in: bytes) }
        try finishCurrent()
        // The next run may repeat a piece.
        reused = reported[job.file.path]
      }
    }
  }

  /// - Returns: `false` if the file must take the ordinary path.
  private func stage(
    _ file: PiecePlacer.WholeFile, _ result: Result<PiecePlacer.WholeFile.Written?, FileError>
  )
    throws -> Bool
  {
    if case .failure(let error) = result, !error.concernsOneEntry(file.path) { throw error }
    guard case .success(let written?) = result else { return false }
    partialFiles.placed.forget(file.path)
    do {
      try disk.noteNew(file.name, in: file.directory)
      if !file.isNamed { try partialFiles.remember(file.items, of: file.path, temporary: file.temporary) }
    } catch {
      file.remove()
      throw error
    }
    if !written.hasMode { metadata.withoutMode.insert(file.path) }
    staged.originals.assembled.written.add(Int(file.record.size))
    changedFiles.insert(file.path)
    let entry = DirectoryEntry(file.path, file.record, content: .file(written.content))
    try stage(entry, .temporary(file.temporary), isNamed: file.isNamed)
    reused = reported[file.path]
    return true
  }

  /// After an error, nothing else knows of these files.
  private func removeUnstaged(_ files: inout WholeFiles) {
    guard !files.paths.isEmpty else { return }
    while let outcomes = try? files.work.next(isDraining: true) { files.outcomes += outcomes }
    for case (let job, .success(.some)) in files.outcomes { job.file.remove() }
  }
}
