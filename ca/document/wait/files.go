package wait

// The values in statusrecord.Evidence.Files. They describe files that are written for programs which never confirm that
// they have loaded them. A record has at least one value. The values are stored, and must not be reworded.
const (
	FilesNone    = "none"    // no other value applies
	FilesPresent = "present" // a consumer writes such files
	FilesPending = "pending" // some files may lack the roots, CRLs or SVIDs that the phase requires
	FilesOld     = "old"     // a connected agent reports that some files do lack them
)

// FileReaders is how messages name the programs that read such files, for which the gate "readers" waits.
const FileReaders = "programs that read files"
