// This file lets a handler add details to the audit record that the server writes for its route.

package access

import "context"

// AuditNote holds the fields of an audit record that the request's handler fills in.
type AuditNote struct {
	Target string // the object of the action; defaults to the request's path
	Detail string // the state before and after the change, and the caller's reason
	Skip   bool   // write no audit record, for example after a dry run
}

type auditKey struct{}

// WithAuditNote returns a context that carries note, for Describe and SkipAudit to fill in. The server calls it.
func WithAuditNote(ctx context.Context, note *AuditNote) context.Context {
	return context.WithValue(ctx, auditKey{}, note)
}

// Describe sets the target and detail of the request's audit record. Call it from the handler's goroutine; the last call counts.
func Describe(ctx context.Context, target, detail string) {
	if note, ok := ctx.Value(auditKey{}).(*AuditNote); ok {
		note.Target, note.Detail = target, detail
	}
}

// SkipAudit leaves the request out of the audit log. Use it for a dry run, or if the handler's transaction has already written the record.
func SkipAudit(ctx context.Context) {
	if note, ok := ctx.Value(auditKey{}).(*AuditNote); ok {
		note.Skip = true
	}
}
