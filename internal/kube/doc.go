// Package kube has what the controller and the commands both need to read and write Kubernetes'
// own objects. It knows nothing about models.
package kube
