//! The failures of the sample workload's workers.

use crate::demo::faults::Fault;

pub(super) const EMAILS: &[Fault] = &[
    Fault {
        first: 20,
        every: 61,
        attempts: 3,
        error: "SMTPError: code 451, rate limit exceeded for message {n}\n    \
                at SMTPConnection.send (src/mail/smtp.ts:88:13)\n    \
                at async sendEmail (src/workers/emails.ts:31:3)",
    },
    Fault {
        first: 45,
        every: 149,
        attempts: 3,
        error: "TypeError: Cannot read properties of undefined (reading 'firstName')\n    \
                at renderTemplate (src/mail/templates.ts:42:31)\n    \
                at sendEmail (src/workers/emails.ts:27:16)",
    },
    Fault {
        first: 130,
        every: 401,
        attempts: 3,
        error: "Error: attachment invoice-{n}.pdf not found\n    \
                at loadAttachment (src/mail/attachments.ts:19:11)\n    \
                at async sendEmail (src/workers/emails.ts:29:22)",
    },
    Fault {
        first: 7,
        every: 37,
        attempts: 1,
        error: "TimeoutError: no greeting from smtp.example.com after 5000 ms\n    \
                at Socket.onTimeout (src/mail/smtp.ts:54:20)",
    },
];

pub(super) const WEBHOOKS: &[Fault] = &[
    Fault {
        first: 12,
        every: 53,
        attempts: 3,
        error: "HTTPError: HTTP 503 Service Unavailable\n    \
                at deliver (src/workers/webhooks.ts:48:11)",
    },
    Fault {
        first: 70,
        every: 127,
        attempts: 3,
        error: "Error: certificate has expired\n    \
                at TLSSocket.onConnectSecure (node:_tls_wrap:1674:34)",
    },
];

pub(super) const BILLING: &[Fault] = &[Fault {
    first: 30,
    every: 97,
    attempts: 3,
    error: "PaymentError: tax service rejected order {n}\n    \
                at createInvoice (src/billing/invoice.ts:73:9)",
}];

pub(super) const PAGE_VIEWS: &[Fault] =
    &[Fault { first: 6, every: 11, attempts: 1, error: "Error: analytics database is busy" }];

pub(super) const REPORTS: &[Fault] = &[
    Fault {
        first: 25,
        every: 47,
        attempts: 3,
        error: "QueryError: canceling statement due to statement timeout\n    \
                at buildStatement (src/reports/statement.ts:112:18)",
    },
    Fault {
        first: 9,
        every: 23,
        attempts: 1,
        error: "Error: connection terminated unexpectedly\n    \
                at Pool.query (src/db.ts:21:11)",
    },
];

/// Each flow has four jobs, so this fails the second job of a flow and blocks its last.
pub(super) const IMPORTS: &[Fault] = &[Fault {
    first: 14,
    every: 200,
    attempts: 2,
    error: "ParseError: row {n} has 7 columns, expected 8\n    \
                at parsePrices (src/imports/prices.ts:36:13)",
}];

pub(super) const LISTINGS: &[Fault] = &[Fault {
    first: 110,
    every: 43,
    attempts: 1,
    error: "ValidationError: listing {n} has no price\n    \
                at updateListing (src/listings/update.ts:22:11)",
}];

/// A failed job blocks its FIFO key.
pub(super) const LEDGER: &[Fault] = &[Fault {
    first: 40,
    every: 1000,
    attempts: 3,
    error: "BalanceError: entry {n} would overdraw the account\n    \
                at post (src/ledger/post.ts:57:11)",
}];

pub(super) const SUMMARIES: &[Fault] = &[Fault {
    first: 33,
    every: 59,
    attempts: 2,
    error: "APIError: status 429, too many requests\n    \
                at summarize (convex/reviews.ts:24:15)",
}];
