package document

// MaxForeign is MaxFederated.
//
// Deprecated: use MaxFederated.
const MaxForeign = MaxFederated

// Driver is Leader.
//
// Deprecated: use Leader.
type Driver = Leader
