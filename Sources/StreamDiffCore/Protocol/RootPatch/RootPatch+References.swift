extension RootPatch {
  /// Whether a frame has pieces of one of these files in its prefix. It reads only the plans. Blocks if the patch is in a file.
  package func refers(toAnyOf paths: Set<[UInt8]>) throws -> Bool {
    var offset = RootPatchHeader.byteCount
    while offset < byteCount, !paths.isEmpty {
      var reader = LittleEndianReader(try read(from: offset, count: FrameSizes.byteCount))
      guard let sizes = try FrameSizes(from: &reader) else { throw RootPatchError("it is truncated") }
      offset += FrameSizes.byteCount
      let plan = try PrefixCodec.decompress(
        read(from: offset, count: sizes.packedPlan), prefix: [], plainBytes: sizes.plan)
      if try RootPatchPlan(decoding: plan).references.contains(where: { paths.contains($0.key.dropLast()) }) {
        return true
      }
      offset += sizes.packedPlan + sizes.packedData + Digest.byteCount
    }
    return false
  }
}
