package wait

// The values in statusrecord.Evidence.Files. The first four describe files that are written for programs which never
// confirm that they have loaded them, and a record has at least one of those. The values are stored, and must not be
// reworded.
const (
	FilesNone    = "none"    // none of the next three applies
	FilesPresent = "present" // a consumer writes such files
	FilesPending = "pending" // some files may lack the roots, CRLs or SVIDs that the phase requires
	FilesOld     = "old"     // a connected agent reports that some files do lack them

	FilesConfirmed = "confirmed" // an agent has files, and a probe or a reload confirms the use of each
)

// FileReaders is how messages name the programs that read such files, for which the gate "readers" waits.
const FileReaders = "programs that read files"
