// The types of the treasury's page, for the lint. `desk/src/routes` makes the answers.

import type { Tone } from '../../office/page/parts.js';
import type { Details, Failure, Worded } from '../../office/page/types.js';

export interface Tally {
  count: number;
  fen: number;
}

export interface Upload {
  name: string;
  slot: string | null;
  bytes: number;
  by: string;
  at_ms: number;
}

export interface Finding {
  line: number | null;
  cell: string | null;
  message: Worded;
  hint: Worded | null;
}

export interface PlanInputs {
  event: string;
  total_fen: number;
}

export interface Sketch {
  inputs: PlanInputs;
  name: string;
  timezone: string;
  card: Details;
  notes: string[];
}

export interface DraftHead {
  id: string;
  made_by: string;
  made_ms: number;
  workbook: string | null;
}

export interface Draft {
  id: string;
  made_by: string;
  files: Upload[];
  inspection: { findings: Finding[]; warnings: Finding[]; plan: Sketch | null } | null;
  previews: string | null;
}

/** A treasurer's wish (`wish.rs`). */
export interface Wish {
  kind: string;
  build?: string;
  delay_minutes?: number;
  grace_minutes?: number | null;
  as_csv?: boolean;
  number?: number;
  corrects?: boolean;
  list?: number | null;
  entry?: { sponsor: string; reference: string; yuan: string };
}

/** The action that the treasurers sign (`security/instruction.rs` in crate `admin`). */
export interface Action {
  kind: string;
  build?: string;
  plan?: PlanInputs;
  delay_ms?: number | null;
  grace_ms?: number | null;
  orders?: Tally;
  again?: number;
  purses?: Tally;
  file?: string;
  corrects?: boolean;
  part?: { sponsor_id: number; fen: number; reference: string };
  fen?: number;
}

/** An instruction, as the list has it. */
export interface Case {
  id: string;
  state: 'proposed' | 'waiting' | 'declined' | 'expired' | 'running' | 'postponed' | 'awaits_approval' | 'done' | 'failed';
  asked_by: string;
  asked_ms: number;
  expires_ms: number;
  reason: string;
  action: Action;
  event_name: string;
  timezone: string;
  confirmed: { name: string; at_ms: number }[];
  declined: { by: string; reason: string; at_ms: number } | null;
  progress: { step: string | null; error: Failure | null } | null;
}

/** The parts of an instruction that only its card needs. */
export interface Dossier {
  wish: Wish;
  files: Upload[];
  sketch: Sketch | null;
  /** The JSON of the command's dry run. */
  preview: Record<string, any> | null;
  previews: string | null;
  options: Record<string, any>;
}

export interface Wait {
  for: 'grace' | 'queue' | 'review' | 'payouts';
  until_ms?: number;
  unpaid_fen?: number;
  deadline_ms?: number;
  cause?: string;
}

export interface Download {
  name: string;
  bytes: number;
  made_ms: number;
  is_provisional: boolean;
}

export interface Standing {
  wait: Wait | null;
  /** The first users on hold. */
  held?: string[];
  remains: { unreleased_fen: number; to_pay_by_hand_fen: number; open_list: number | null; held_by_hand_fen: number; to_transfer_fen: number; is_unchecked: boolean };
  payouts: { backend: string; is_paused: boolean; deadline_ms: number } | null;
  files: Download[];
  is_writing: boolean;
  writing_error: Failure | null;
}

export interface Refund {
  sponsor_id: number;
  /** Its code in the budget, if the treasury tells it. */
  sponsor_label?: string;
  sponsor: string;
  accounts: string[] | null;
  transferred_fen: number;
  taken_back_fen: number;
  due_fen: number;
}

export interface Refunds {
  sponsors: Refund[];
  may_lack_entries: boolean;
}

export interface Member {
  name: string;
  role: string;
  expires_ms: number;
  is_valid: boolean;
  has_passkey: boolean;
}

/** An event's next step. */
export interface Next {
  /** The key of its words, which take `values`. */
  key: string;
  values: string[];
  who: 'you' | 'colleague' | 'finance' | 'marketing' | 'support' | 'operator' | 'users' | 'nobody';
  tone?: Tone;
  /** The form that takes the step. */
  ask?: string;
  /** The postponed instruction that could go on at once. */
  hurry?: string;
  /** The place where it is taken or watched. */
  link?: [label: string, fragment: string];
}
