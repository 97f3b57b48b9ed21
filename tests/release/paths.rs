//! The public Rust paths that the documents and examples of 0.2.0 and 0.3.0 show. This file only has to compile.
//!
//! Invariant: no path leaves this list. An item that moves is re-exported at its old path.

#![allow(unused_imports, reason = "the imports are the test")]

const _: () = {
    use access::{edge, exposures, link, mirror, pacing, past, records::update, seat};
};

const _: () = {
    use access_client::{
        CallError::Busy, CallError::Unknown, Client, Links, Session, link::Link, link::pb::Nothing,
        link::pb::Page as PageMessage, wire::PacketList, wire::Shaken::Packet, wire::Shaken::Page,
        wire::WonPacket,
    };
    let _ = Client::new;
    let _ = Client::<Links>::over;
    let _ = Client::<Links>::shake;
    let _ = Client::<Links>::open;
    let _ = Links::new;
    let _ = Session::new;
};

const _: () = {
    use admin::{
        api::Figures, clients::kv, clients::queue, config::Cluster, connection::Connected, distribute, error,
        event, http, journal::note, keys, membership, money, people, pki, placement::Placement, support,
        zone,
    };
    let _ = Cluster::load;
    let _ = Cluster::storage_nodes;
    let _ = Cluster::voters;
    let _ = Connected::get::<()>;
    let _ = Connected::reports;
};

const _: () = {
    use admin::{cluster::placement::Placement, error::OpError, security::journal};
    let _ = |cause: std::io::Error, kind| OpError::from_cause(kind, cause);
};

const _: () = {
    use hongbao::{cli, demo};
};

const _: () = {
    use kvsvr::{
        api::{DataKey, DataOp, Kv, KvError, Unit, UnitOutcome},
        client::{Client, ClientConfig},
        server,
    };
};

const _: () = {
    use node::{assembly, authority, cluster, event, health, payments, process};
};

const _: () = {
    use payment::{
        books, open,
        payout::{
            file, id::OrderId, mandate::Grant, mandate::Mandate, payer, provider::Provider, purse::Purse,
            purse::hold::Hold, release,
        },
        reconcile, refund, settle, trace, winners,
    };
};

const _: () = {
    use plan::{Batch, Scheme, verify};
};

const _: () = {
    use providers::{alipay, open, statement, wallet, wechat};
};

const _: () = {
    use queue::{
        api::{Cap, NackCause::Message, NackCause::Outage, NewMessage, Queue},
        client::QueueClient,
        machine, partition, partitioner,
        receipt::{LeadershipEpoch, Receipt},
        service,
    };
};

const _: () = {
    use replica::{
        engine::{EngineError, View},
        error::ProposeError,
        group, host, identity, log,
        machine::{At, Machine, Txn},
        member::Member,
        member_id::MemberId,
        state,
        testing::{Local, nodes},
    };
};

const _: () = {
    use shell::{cluster_dir, hint, names::show, progress::Meter};
};

const _: () = {
    use sim::{drill::Drill, host, oracle};
};

const _: () = {
    use ticket::{
        amendment::{Amendment, Lot},
        control::{BootRecord, ClaimRecord, EventRecord, SlotWindow},
        edition::Edition,
        file::TicketFile,
        id::UserId,
        journal, keys,
        manifest::Manifest,
        money::{Fen, yuan},
        opening::Opening,
        proof::Proof,
        record::{Kind, Record},
        resources,
        seal::Sealed,
        user::Login,
    };
};

const _: () = {
    use world::{
        NodeId, ZoneId,
        background::spawn,
        backoff::Backoff,
        clock::SystemClock,
        disk::Disk,
        event_time,
        mutant::armed,
        net::{AppNet, Net, TcpNet, WebClient, leader},
        rights, rng, subject,
        text::{Language, printable},
        wrap,
    };
    let _ = <dyn Disk>::publish;
    let _ = AppNet::over;
    let _ = Language::pick::<()>;
};
