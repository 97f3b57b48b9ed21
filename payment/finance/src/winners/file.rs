//! The columns of the file of winners.

use std::path::Path;

use sheet::error::WriteError;
use sheet::table::{Cell, Column, FileKind, Layout, TableFile};
use ticket::money::Fen;
use world::text::Language;

use crate::headers;

const COLUMNS: [Column; 8] = [
    Column { name: "packet_id", width: 28 },
    Column { name: "user", width: 38 },
    Column { name: "amount_fen", width: 12 },
    Column { name: "sponsor", width: 24 },
    Column { name: "slot", width: 16 },
    Column { name: "state", width: 10 },
    Column { name: "opened_at", width: 31 },
    Column { name: "amount_yuan", width: 12 },
];

#[derive(Clone, Debug)]
pub struct Winner<'a> {
    pub packet_id: String,
    pub user: String,
    pub amount_fen: u64,
    pub sponsor: &'a str,
    pub slot: &'a str,
    pub state: &'static str,
    pub opened_at: String,
}

pub struct WinnersFile(TableFile);

impl WinnersFile {
    pub fn create(path: &Path, kind: FileKind, language: Language) -> Result<WinnersFile, WriteError> {
        headers::create(path, kind, Layout { sheet: "winners", columns: &COLUMNS }, language).map(WinnersFile)
    }

    pub fn add(&mut self, winner: &Winner<'_>) -> Result<(), WriteError> {
        self.0.add(&[
            Cell::Own(&winner.packet_id),
            Cell::Text(&winner.user),
            Cell::Number(winner.amount_fen),
            Cell::Text(winner.sponsor),
            Cell::Text(winner.slot),
            Cell::Own(winner.state),
            Cell::Own(&winner.opened_at),
            Cell::Yuan(Fen::new(winner.amount_fen)),
        ])
    }

    /// Puts the file in its place, durably.
    pub fn publish(self) -> Result<(), WriteError> {
        self.0.publish()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use calamine::{Data, Reader, Xlsx, open_workbook};
    use serde_json::Value;
    use world::disk::{Disk, RealDisk};

    use super::*;

    const USERS: [&str; 8] =
        ["7", "1873459921034567681", "007", "=1+1", "'quoted", "张三", "a,\"b\";c\nd", " <spaced> & "];

    fn winner(user: &str) -> Winner<'static> {
        Winner {
            packet_id: "0a1b2c3d-1-00000000002a".to_owned(),
            user: user.to_owned(),
            amount_fen: 188,
            sponsor: "极光汽水",
            slot: "1-2",
            state: "credited",
            opened_at: "2016-02-07T20:00:00.000+08:00".to_owned(),
        }
    }

    fn begin(path: &Path, users: &[&str]) -> WinnersFile {
        let mut file = WinnersFile::create(path, FileKind::of(path).expect("a format"), Language::English)
            .expect("created");
        for user in users {
            file.add(&winner(user)).expect("written");
        }
        file
    }

    fn export(name: &str, users: &[&str]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join(name);
        begin(&path, users).publish().expect("published");
        (dir, path)
    }

    #[test]
    fn a_csv_file_is_marked_as_utf8_and_guards_its_text() {
        let (_dir, path) = export("w.csv", &["1873459921034567681"]);
        let expected = "\u{feff}packet_id,user,amount_fen,sponsor,slot,state,opened_at,amount_yuan\r\n\
            \"0a1b2c3d-1-00000000002a\",\"'1873459921034567681\",188,\"极光汽水\",\"'1-2\",\"credited\",\
            \"2016-02-07T20:00:00.000+08:00\",1.88\r\n";
        assert_eq!(fs::read_to_string(path).expect("read"), expected);
    }

    #[test]
    fn ids_come_back_from_csv_without_one_leading_apostrophe() {
        let (_dir, path) = export("w.csv", &USERS);
        let records = csv::Reader::from_path(path).expect("opened").into_records();
        let cells: Vec<String> = records.map(|record| record.expect("a record")[1].to_owned()).collect();
        let users: Vec<&str> = cells.iter().map(|cell| cell.strip_prefix('\'').unwrap_or(cell)).collect();
        assert_eq!(users, USERS);
    }

    #[test]
    fn chinese_files_are_lists_of_users_and_only_json_keeps_english_keys() {
        let dir = tempfile::tempdir().expect("tempdir");
        for (name, start) in
            [("w.csv", "\u{feff}红包编号,用户,"), ("w.xlsx", "PK"), ("w.jsonl", "{\"packet_id\"")]
        {
            let path = dir.path().join(name);
            let kind = FileKind::of(&path).expect("a format");
            let mut file = WinnersFile::create(&path, kind, Language::Chinese).expect("created");
            let ids = USERS.map(|user| if kind == FileKind::JsonLines { user } else { user.trim() });
            ids.iter().for_each(|user| file.add(&winner(user)).expect("written"));
            file.publish().expect("published");
            assert!(fs::read(&path).expect("read").starts_with(start.as_bytes()), "{name}");
            let users = crate::user_list::load(&path).expect("a list").users;
            let mut expected = ids.map(|id| id.parse::<ticket::user::Login>().expect("a login"));
            expected.sort_unstable();
            assert_eq!(users, expected, "{name}");
        }
    }

    #[test]
    fn ids_are_strings_in_json_lines() {
        let (_dir, path) = export("w.jsonl", &USERS);
        let text = fs::read_to_string(path).expect("read");
        let user = |line| serde_json::from_str::<Value>(line).expect("JSON")["user"].take();
        assert_eq!(text.lines().map(user).collect::<Vec<_>>(), USERS);
    }

    #[test]
    fn ids_are_text_cells_in_a_workbook_and_amounts_are_numbers() {
        let (_dir, path) = export("w.XLSX", &USERS);
        let mut workbook: Xlsx<_> = open_workbook(path).expect("a workbook");
        let sheet = workbook.worksheet_range("winners").expect("its sheet");
        let users: Vec<Data> = sheet.rows().skip(1).map(|row| row[1].clone()).collect();
        assert_eq!(users, USERS.map(|user| Data::String(user.to_owned())));
        assert_eq!(sheet[(1, 2)], Data::Float(188.0));
        assert_eq!(sheet[(1, 3)], Data::String("极光汽水".to_owned()));
        assert!(workbook.worksheet_formula("winners").expect("its sheet").is_empty());
    }

    #[test]
    fn an_export_that_is_given_up_leaves_the_earlier_file_and_nothing_else() {
        for name in ["w.csv", "w.xlsx", "w.jsonl"] {
            let (dir, path) = export(name, &["earlier"]);
            let earlier = fs::read(&path).expect("read");
            drop(begin(&path, &USERS));
            assert_eq!(fs::read(&path).expect("read"), earlier);
            assert_eq!(RealDisk.list(dir.path()).expect("listed"), [name]);
        }
    }
}
