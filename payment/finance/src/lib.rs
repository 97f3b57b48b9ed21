//! Finance's reports.
