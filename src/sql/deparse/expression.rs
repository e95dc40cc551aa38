//! Operators, and where PostgreSQL puts parentheses around them.

use super::{
    Printer,
    constant::{is_untyped, quoted, unnested},
};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
    },
    sql::{
        expr::Expr,
        names::quote,
        parse::{self, Visited, markers},
    },
};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Visit, VisitMut, VisitorMut};
use std::{fmt::Display, ops::ControlFlow};

const TEXT: DataType = DataType::of(TypeKind::Text);

/// A printed expression.
pub(super) struct Piece {
    pub text: String,
    pub form: Form,
}

/// The outermost construct of a piece, which decides whether pretty printing needs parentheses around it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Atom,
    Product,
    Sum,
    /// Any other operator or test.
    Operator,
    /// `= ANY (…)` and the like, which PostgreSQL always encloses.
    Quantified,
    Not,
    And,
    Or,
}

impl Piece {
    pub fn atom(text: String) -> Piece {
        Piece { text, form: Form::Atom }
    }
}

impl Printer<'_> {
    /// `known` is what the tree was bound into, for a node that the binder has not shown to the trace.
    pub(super) fn expression(&self, tree: &ast::Expr, known: Option<&Expr>) -> Piece {
        fiber::charge(1_000);
        fiber::recurse(|| self.node(tree, self.trace.bound(tree).or(known)))
    }

    fn node(&self, tree: &ast::Expr, bound: Option<&Expr>) -> Piece {
        use ast::Expr as E;
        let postfix =
            |operand: &E, test: &str| self.formed(format!("{} {test}", self.operand(operand)), Form::Operator);
        let negation = |negated: &bool| if *negated { "!" } else { "" };
        match tree {
            E::Nested(inner) => self.expression(inner, bound),
            E::Identifier(name) => self.column(std::slice::from_ref(name), bound),
            E::CompoundIdentifier(parts) => self.column(parts, bound),
            E::Value(value) => self.literal(bound).unwrap_or_else(|| self.value(value)),
            E::TypedString(_) | E::Interval(_) => {
                self.literal(bound).unwrap_or_else(|| Piece::atom(self.generic(tree, 1)))
            }
            E::Cast { expr, data_type, .. } => self.cast(expr, data_type, bound),
            E::UnaryOp { op, expr } => self.unary(*op, expr, bound),
            E::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => self.logic(tree, op),
            E::BinaryOp { left, op, right } => self.binary(left, &symbol(op), right, bound),
            E::IsDistinctFrom(left, right) => self.binary(left, "IS DISTINCT FROM", right, bound),
            E::IsNotDistinctFrom(left, right) => self.not(self.binary(left, "IS DISTINCT FROM", right, bound)),
            E::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.binary(expr, &format!("{}~~", negation(negated)), pattern, bound)
            }
            E::ILike { negated, any: false, expr, pattern, escape_char: None } => {
                self.binary(expr, &format!("{}~~*", negation(negated)), pattern, bound)
            }
            E::IsNull(operand) => postfix(operand, "IS NULL"),
            E::IsNotNull(operand) => postfix(operand, "IS NOT NULL"),
            E::IsTrue(operand) => postfix(operand, "IS TRUE"),
            E::IsNotTrue(operand) => postfix(operand, "IS NOT TRUE"),
            E::IsFalse(operand) => postfix(operand, "IS FALSE"),
            E::IsNotFalse(operand) => postfix(operand, "IS NOT FALSE"),
            E::Between { expr, negated, low, high } => self.between(expr, [low, high], *negated, bound),
            E::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated, bound)
            }
            E::AnyOp { left, compare_op, right, .. } => {
                self.quantified(left, &format!("{} ANY", symbol(compare_op)), right, bound)
            }
            E::AllOp { left, compare_op, right } => {
                self.quantified(left, &format!("{} ALL", symbol(compare_op)), right, bound)
            }
            E::In { expr, target: ast::InTarget::Subquery(subquery), negated, global: false } => {
                let test = Piece::atom(format!("({} IN {})", self.operand(expr), self.subquery(subquery)));
                if *negated { self.not(test) } else { test }
            }
            E::Exists { subquery, negated } => {
                let test = Piece::atom(format!("(EXISTS {})", self.subquery(subquery)));
                if *negated { self.not(test) } else { test }
            }
            E::Subquery(query) => Piece::atom(self.subquery(query)),
            E::Collate { expr, collation } => Piece::atom(format!(
                "({} COLLATE {})",
                self.enclosed(self.settled(expr), &[]),
                self.collation(collation)
            )),
            _ => self.call_like(tree, bound),
        }
    }

    /// A user's collation may have another name by now.
    fn collation(&self, written: &ast::ObjectName) -> String {
        let mut parts = Vec::from_iter(written.0.iter().filter_map(|it| it.as_ident()).map(crate::sql::names::fold));
        let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
        let oids = crate::sql::bind::lookup::recorded(&self.meanings.collations, schema.as_deref(), &name);
        let found = oids.first().and_then(|oid| self.names.catalog.collation(*oid));
        found.map_or_else(|| written.to_string(), |found| self.names.collation(found.number))
    }

    fn value(&self, value: &ast::ValueWithSpan) -> Piece {
        Piece::atom(match &value.value {
            ast::Value::SingleQuotedString(text) => quoted(text),
            // It stands for a part of a long list, which was left in the text.
            ast::Value::Placeholder(_) => {
                let bytes = self.source.offset(value.span.start)..self.source.offset(value.span.end);
                self.source.text().get(bytes).unwrap_or_default().to_owned()
            }
            other => other.to_string(),
        })
    }

    /// An expression where an untyped literal becomes text.
    pub(super) fn settled(&self, tree: &ast::Expr) -> Piece {
        self.argument_as(tree, None, is_untyped(tree).then_some(TEXT))
    }

    /// The result of an operator, which is in parentheses unless printing is pretty.
    pub(super) fn formed(&self, text: String, form: Form) -> Piece {
        Piece { text: if self.is_pretty { text } else { format!("({text})") }, form }
    }

    /// A piece as an operand. Pretty printing encloses it unless it is an atom or has one of the `bare` forms.
    pub(super) fn enclosed(&self, piece: Piece, bare: &[Form]) -> String {
        match self.is_pretty && piece.form != Form::Atom && !bare.contains(&piece.form) {
            true => format!("({})", piece.text),
            false => piece.text,
        }
    }

    pub(super) fn operand(&self, tree: &ast::Expr) -> String {
        self.enclosed(self.expression(tree, None), &[])
    }

    fn not(&self, operand: Piece) -> Piece {
        self.formed(format!("NOT {}", self.enclosed(operand, &[Form::Operator])), Form::Not)
    }

    fn unary(&self, operator: UnaryOperator, operand: &ast::Expr, bound: Option<&Expr>) -> Piece {
        match (operator, bound) {
            (UnaryOperator::Not, _) => self.not(self.expression(operand, None)),
            (UnaryOperator::Minus, Some(Expr::Literal { .. })) => {
                self.literal(bound).unwrap_or_else(|| Piece::atom(format!("(- {})", self.operand(operand))))
            }
            _ => self.formed(format!("{operator} {}", self.operand(operand)), Form::Operator),
        }
    }

    fn logic(&self, mut tree: &ast::Expr, operator: &BinaryOperator) -> Piece {
        let mut operands = Vec::new();
        while let ast::Expr::BinaryOp { left, op, right } = unnested(tree)
            && op == operator
        {
            operands.push(self.expression(right, None));
            tree = left;
        }
        operands.push(self.expression(tree, None));
        operands.reverse();
        self.joined(operands, if *operator == BinaryOperator::And { Form::And } else { Form::Or })
    }

    fn joined(&self, operands: Vec<Piece>, form: Form) -> Piece {
        let bare = [Form::Operator, Form::Not, Form::And, form];
        let operands: Vec<String> = operands.into_iter().map(|operand| self.enclosed(operand, &bare)).collect();
        self.formed(operands.join(if form == Form::And { " AND " } else { " OR " }), form)
    }

    fn binary(&self, left: &ast::Expr, symbol: &str, right: &ast::Expr, bound: Option<&Expr>) -> Piece {
        let [left, right] = match bound {
            Some(Expr::Compare { left: first, right: second, .. }) => {
                [self.compared(left, first, right), self.compared(right, second, left)]
            }
            _ => {
                let mut pieces = self.arguments(&[left, right], bound).into_iter();
                [(); 2].map(|()| pieces.next().unwrap_or(Piece::atom(String::new())))
            }
        };
        let (form, bare): (Form, &[Form]) = match symbol {
            "+" | "-" => (Form::Sum, &[Form::Sum, Form::Product]),
            "*" | "/" | "%" => (Form::Product, &[Form::Product]),
            _ => (Form::Operator, &[]),
        };
        let symbol = self.operator_name(symbol, bound);
        self.formed(
            format!(
                "{} {symbol} {}",
                self.enclosed(left, bare),
                self.enclosed(right, bare.get(1..).unwrap_or_default())
            ),
            form,
        )
    }

    /// An operator of an extension needs its schema unless that is searched.
    fn operator_name(&self, symbol: &str, bound: Option<&Expr>) -> String {
        let (catalog, database) = (self.names.catalog, self.names.database);
        let extension = match bound {
            Some(Expr::Call { function, .. }) => function.entry().and_then(|entry| entry.extension),
            _ => None,
        };
        let schema = extension.and_then(|name| catalog.extension_named(database, name)).map(|it| it.schema);
        match schema.filter(|schema| !self.names.is_searched(*schema)).and_then(|schema| catalog.schema(schema)) {
            Some(schema) => format!("OPERATOR({}.{symbol})", quote(&schema.name)),
            None => symbol.to_owned(),
        }
    }

    /// A side of a comparison. PostgreSQL compares `varchar` as text, and has operators across the types of a family.
    fn compared(&self, tree: &ast::Expr, used: &Expr, other: &ast::Expr) -> Piece {
        let family = |tree: &ast::Expr| match self.trace.bound(tree).map(Expr::data_type).filter(|it| !it.array)?.kind {
            TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 => Some(0),
            TypeKind::Float4 | TypeKind::Float8 => Some(1),
            TypeKind::Date | TypeKind::Timestamp | TypeKind::Timestamptz => Some(2),
            _ => None,
        };
        match used.data_type() {
            _ if family(tree).is_some() && family(tree) == family(other) => self.expression(tree, None),
            DataType { kind: TypeKind::Varchar, array: false, .. } => self.argument_as(tree, Some(used), Some(TEXT)),
            // A collation compares sort keys, which are not what was written.
            DataType { kind: TypeKind::Bytea, .. } if matches!(used, Expr::Call { .. }) => self.expression(tree, None),
            _ => self.argument(tree, Some(used)),
        }
    }

    fn between(&self, operand: &ast::Expr, limits: [&ast::Expr; 2], negated: bool, bound: Option<&Expr>) -> Piece {
        if markers::symmetric_bound(limits[0]).is_some() {
            let (not, low) = (if negated { "NOT " } else { "" }, self.children(limits[0], 1).concat());
            let text =
                format!("{} {not}BETWEEN SYMMETRIC ({low}) AND {}", self.operand(operand), self.operand(limits[1]));
            return self.formed(text, Form::Quantified);
        }
        let body = bound.map(|bound| if let Expr::Let { body, .. } = bound { &**body } else { bound });
        let tests = body.map(Expr::children).unwrap_or_default();
        let (symbols, form) = if negated { (["<", ">"], Form::Or) } else { ([">=", "<="], Form::And) };
        let test = |side: usize| self.binary(operand, symbols[side], limits[side], tests.get(side).copied());
        self.joined(vec![test(0), test(1)], form)
    }

    fn in_list(&self, operand: &ast::Expr, list: &[ast::Expr], negated: bool, bound: Option<&Expr>) -> Piece {
        let (used, members) = match bound {
            Some(Expr::InList { operand, list: members, .. })
                if members.len() == list.len() && !operand.data_type().array =>
            {
                (&**operand, members)
            }
            _ => {
                let items: Vec<String> = list.iter().map(|item| self.expression(item, None).text).collect();
                let not = if negated { "NOT " } else { "" };
                return self
                    .formed(format!("{} {not}IN ({})", self.operand(operand), items.join(", ")), Form::Quantified);
            }
        };
        let left = self.enclosed(self.compared(operand, used, &list[0]), &[]);
        if let ([item], [member]) = (list, members.as_slice()) {
            let right = self.enclosed(self.compared(item, member, operand), &[]);
            return self.formed(format!("{left} {} {right}", if negated { "<>" } else { "=" }), Form::Operator);
        }
        let is_varchar = used.data_type().kind == TypeKind::Varchar;
        let to = |item: &ast::Expr, member: &Expr| {
            if is_varchar && is_untyped(item) { used.data_type() } else { member.data_type() }
        };
        let items = list
            .iter()
            .zip(members)
            .map(|(item, member)| self.argument_as(item, Some(member), Some(to(item, member))).text);
        let array = Piece::atom(format!("ARRAY[{}]", items.collect::<Vec<_>>().join(", ")));
        let array = if is_varchar { self.cast_to(array, DataType::array_of(TypeKind::Text).into()) } else { array };
        self.formed(format!("{left} {} ({})", if negated { "<> ALL" } else { "= ANY" }, array.text), Form::Quantified)
    }

    fn quantified(&self, left: &ast::Expr, operator: &str, right: &ast::Expr, bound: Option<&Expr>) -> Piece {
        if let ast::Expr::Subquery(query) = unnested(right) {
            let operator = if operator == "= ANY" { "IN" } else { operator };
            return Piece::atom(format!("({} {operator} {})", self.operand(left), self.subquery(query)));
        }
        let (left, right) = match bound {
            Some(Expr::Call { function, arguments, .. }) if function.entry().is_none() && arguments.len() == 2 => {
                (self.compared(left, &arguments[0], right), self.argument(right, Some(&arguments[1])))
            }
            _ => (self.expression(left, None), self.expression(right, None)),
        };
        self.formed(format!("{} {operator} ({})", self.enclosed(left, &[]), right.text), Form::Quantified)
    }

    /// The expressions that lie directly within a node, printed as operands. `level` is 1 if the node is an expression itself.
    pub(super) fn children(&self, node: &impl Visit, level: usize) -> Vec<String> {
        let (mut depth, mut printed) = (0, Vec::new());
        let _ = parse::visit(node, &mut |visited| {
            match visited {
                Visited::Expression(tree) => {
                    printed.extend((depth == level).then(|| self.operand(tree)));
                    depth += 1;
                }
                Visited::ExpressionEnd => depth -= 1,
                Visited::Query | Visited::Statement => {}
            }
            ControlFlow::Continue(())
        });
        printed
    }

    /// A node as `sqlparser` prints it, with its expressions as this printer does.
    pub(super) fn generic<T: Visit + VisitMut + Clone + Display>(&self, node: &T, level: usize) -> String {
        struct Substitute(std::vec::IntoIter<String>, usize);
        impl VisitorMut for Substitute {
            type Break = ();
            fn pre_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<()> {
                match self.1.checked_sub(1) {
                    Some(left) => self.1 = left,
                    None => {
                        *tree = ast::Expr::Value(
                            ast::Value::Placeholder(self.0.next().unwrap_or_default()).with_empty_span(),
                        )
                    }
                }
                ControlFlow::Continue(())
            }
        }
        let mut copy = node.clone();
        let _ = parse::walk(&mut copy, &mut Substitute(self.children(node, level).into_iter(), level));
        copy.to_string()
    }
}

fn symbol(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        other => other.to_string(),
    }
}
