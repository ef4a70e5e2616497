//! No code: the manifest gives the dependencies of all tests the same features, so that each is compiled
//! once (docs/testing/builds.md).
