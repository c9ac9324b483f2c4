// Package background has the work of the mirror that no request waits for: transfers that outlive
// their request (Runner), and writes of small files (Files).
package background
