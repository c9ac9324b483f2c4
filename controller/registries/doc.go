// Package registries knows the registries that a ModelDistribution names: where its image goes, how to log in, and which
// other ModelDistribution pushes to the same image.
//
//	spec.targets.registries ──Locations──▶ Location ──Client.Open──▶ a repository that can be read and written
//	                                                      ▲
//	                                        credentials from a Secret, or from Alibaba Cloud (ACR)
//
// The hub and package packing open registries through a Client. `shoal plan` calls TakeSurvey, which asks the
// registries what they already have. Errors and results never quote the content of a Secret.
package registries
