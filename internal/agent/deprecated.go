package agent

// Keeper is IdentityManager.
//
// Deprecated: use IdentityManager.
type Keeper = IdentityManager

// KeeperConfig is IdentityConfig.
//
// Deprecated: use IdentityConfig.
type KeeperConfig = IdentityConfig
