@_exported public import StreamDiffFiles
